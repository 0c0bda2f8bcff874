// The table idempotency_keys: the SQL statements for one key, and what their errors mean.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <variant>

#include "idempotency/core/uuid.hpp"
#include "keys/citus.hpp"
#include "keys/key_row.hpp"
#include "pg/spi.hpp"

namespace idempotency {

/// The schema of the extension, found by one of its functions. Call it before you use anything in that schema.
/// @throws pg::ServerError 55000 if the functions in this database are too old for this library
[[nodiscard]] const char* schema_of(Oid function);

/// A time as to_json() writes it, without the quotes.
[[nodiscard]] std::string json_text_of(TimestampTz time);

/// A hint to run the installation, with the schema before the name of its function.
[[nodiscard]] std::string hint_to_install(const char* schema);

/// Finds the table idempotency_keys. May raise a server error.
/// @return InvalidOid if there is none
[[nodiscard]] Oid keys_of(const char* schema);

/// The table, for a function in SQL that both installations share.
[[nodiscard]] pg::Parameter keys_parameter(const char* schema);

/// Finds the table idempotency_keys and locks it, by default as a statement that writes does. May raise a server error.
/// @return InvalidOid if there is none
[[nodiscard]] Oid lock_keys(const char* schema, LOCKMODE mode = RowExclusiveLock);

/// The table idempotency_keys, for statements that run as its owner.
struct OwnedTable {
    const char* schema = nullptr;  ///< by its present name
    Oid id = InvalidOid;
    Oid owner = InvalidOid;
};

/// Locks the table, so that it keeps its owner until the end of the transaction.
/// @throws pg::ServerError IK005 if there is none
[[nodiscard]] OwnedTable lock_owned_table(const char* schema, LOCKMODE mode);

/// The statements, in the schema that the extension is installed in. An error that shows
/// another table than the expected one becomes IK005.
class KeyTable {
public:
    /// @param function the OID of any function of the extension: its schema is where the table is
    explicit KeyTable(Oid function) : function_(function), schema_(schema_of(function)) {}

    [[nodiscard]] const char* schema() const noexcept { return schema_; }

    /// Waits for another transaction that uses the key, if insert_or_find would have to do that on a worker.
    /// @return nothing for a table that Citus does not manage
    /// @throws pg::ServerError IK001 if the wait reached its limit, 55000 if only other tables are on the workers
    [[nodiscard]] std::optional<citus::KeyLock> lock_for_citus(const Request& request) const;

    /// The new row of a key, or the one that is there already. std::monostate is neither.
    using Row = std::variant<std::monostate, StartedRow, StoredKey>;

    /// Inserts a row in progress, or finds the key's row. If another transaction is using the key, this waits until that
    /// transaction ends.
    /// @return neither if the row was deleted at that moment
    /// @throws pg::ServerError IK001 if the wait for the other transaction reached its limit, 40001 if the extension was dropped meanwhile
    [[nodiscard]] Row insert_or_find(const Request& request) const;

    /// The same through keys/shortcut, which never waits.
    /// @return neither if that does not apply
    [[nodiscard]] Row insert_or_find_at_once(const Request& request) const;

    /// @param request_sha256 nothing if any request with this key will do
    [[nodiscard]] std::optional<StoredKey> find(const Uuid& principal_id, const Uuid& key,
                                                std::optional<Datum> request_sha256,
                                                pg::Sees sees = pg::Sees::now) const;

    /// The stored fingerprint of a key in hexadecimal, or nothing if the key has no row.
    [[nodiscard]] std::optional<std::string> fingerprint_of(const Uuid& principal_id, const Uuid& key) const;

    /// Whether the row was there when the calling statement began, and has expired by then. A row that appeared later belongs to a request that
    /// ran at the same time: running this one too would be a second effect, however short the ttl.
    [[nodiscard]] bool has_expired(const StoredKey& row, const Request& request) const;

    /// Deletes the row if it has expired when the request is called.
    void remove_expired(const Request& request) const;

    /// Deletes the row if it belongs to this request, and has the status STATUS_IN_STEPS.
    /// @throws pg::ServerError IK001 if the wait for another transaction reached its limit
    void remove_in_steps(const Request& request) const;

    /// Locks the row of an attempt. This waits for a mark that is about to commit.
    /// @return nothing if the key no longer belongs to it
    [[nodiscard]] std::optional<LockedAttempt> lock_attempt(const Uuid& principal_id, const Uuid& key,
                                                            const Uuid& attempt) const;

    /// Completes a key in progress.
    /// @return whether there was one
    [[nodiscard]] bool complete(const StartedRow& started, const Uuid& principal_id, const Uuid& key,
                                const Response& response) const;

private:
    /// @return nothing if there is a row already
    [[nodiscard]] std::optional<StartedRow> insert(const Request& request) const;
    [[nodiscard]] std::optional<StartedRow> insert_attempt(const Request& request, const Attempt& attempt) const;
    /// Runs a statement that has to find a row, of the key or of its principal, and keeps it from scanning the table.
    std::uint64_t search(pg::Statement& statement, pg::Parameters parameters, pg::Sees sees = pg::Sees::now) const;

    mutable std::optional<pg::Spi> spi_;  ///< opened by the first statement
    Oid function_;
    const char* schema_;
};

}  // namespace idempotency
