// What the local PostgreSQL server can find out about rows that Citus keeps on its workers.
//
// Citus needs special care because a write on a worker gives the local transaction no id, and a wait on a worker
// ignores the lock_timeout of this session.
#pragma once

#include <vector>

#include "idempotency/core/uuid.hpp"
#include "pg/server.hpp"

namespace idempotency::citus {

/// Starts to listen to PostgreSQL's transaction events.
void watch_transactions();

/// Whether this database has the extension citus. Call the functions below only if it has.
[[nodiscard]] bool is_installed();

/// Whether Citus manages the rows of this table.
[[nodiscard]] bool manages(Oid table);

/// Whether any table is distributed, or is a reference table.
[[nodiscard]] bool has_tables_on_workers();

/// The tables that this transaction has locked for a write that was not rolled back. Such a lock is the only local
/// trace of COPY, and of an UPDATE within WITH. This function reads the locks of all sessions, so try cheaper checks
/// first.
[[nodiscard]] std::vector<Oid> written_tables();

/// Whether Citus may have run a function on a worker as part of this transaction. The writes of such a function leave
/// no trace on the local server.
[[nodiscard]] bool may_have_delegated();

/// Whether the savepoint that began last is still open, and has run a command that writes. Returns false if in doubt.
/// @param since the id of the first command after the claim. A savepoint that began earlier is ignored.
[[nodiscard]] bool has_written_in_savepoint(CommandId since);

/// Makes the requests with the same key wait for each other on the local server, where lock_timeout applies and
/// pg_locks shows the wait. The primary key on the worker still decides who gets the key, so a request without this
/// lock is safe.
class KeyLock {
public:
    /// @throws pg::ServerError 55P03 if the wait reached lock_timeout
    KeyLock(const Uuid& principal_id, const Uuid& key);

    /// Releases the lock early. Without this call, the lock is held until the (sub)transaction ends.
    void release();

private:
    LOCKTAG tag_{};
    bool is_held_ = false;
};

}  // namespace idempotency::citus
