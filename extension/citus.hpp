// What this server knows of rows that Citus keeps on its workers.
// Used by key_table, mark, effect and write_after_rollback.
//
// A write on a worker gives the transaction no id here, and a wait on a worker ignores the lock_timeout
// of this session.
#pragma once

#include <vector>

#include "core/uuid.hpp"
#include "pg/server.hpp"

namespace idempotency::citus {

/// Starts to listen to the server's transaction events. Called by _PG_init.
void watch_transactions();

/// Whether this database has the extension citus. The other functions are only for such a database.
[[nodiscard]] bool is_installed();

/// Whether Citus manages the rows of this table.
[[nodiscard]] bool manages(Oid table);

/// The tables that this transaction has locked for a write that was not rolled back. Such a lock is the only trace of
/// COPY, and of an UPDATE within WITH. This reads the locks of all sessions, so ask only when nothing else tells.
[[nodiscard]] std::vector<Oid> written_tables();

/// Whether a function can have run on a worker as part of this transaction. Its writes leave no trace on this server.
[[nodiscard]] bool may_have_delegated();

/// Whether the latest savepoint has run a command that writes, and was not rolled back. In doubt it is false.
/// @param since a savepoint that began before this command does not count
[[nodiscard]] bool has_written_in_savepoint(CommandId since);

/// Makes the requests with one key wait for each other on this server, where lock_timeout counts and pg_locks shows
/// them. The primary key on the worker still decides, so a request without this lock is safe.
class KeyLock {
public:
    /// @throws pg::ServerError 55P03 if the wait reached lock_timeout
    KeyLock(const Uuid& principal_id, const Uuid& key);

    /// Else it ends with the (sub)transaction.
    void release();

private:
    LOCKTAG tag_{};
    bool is_held_ = false;
};

}  // namespace idempotency::citus
