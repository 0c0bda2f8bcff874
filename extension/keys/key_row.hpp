// The values that go into a row of idempotency_keys, and the values that are read from such a row.
#pragma once

#include <cstdint>
#include <optional>

#include "idempotency/core/uuid.hpp"
#include "pg/server.hpp"
#include "statuses.h"

// The statuses as string literals, for the text of a statement.
#define SQL_STATUS_UNMARKED CppAsString2(STATUS_UNMARKED)
#define SQL_STATUS_MARKED CppAsString2(STATUS_MARKED)

namespace idempotency {

/// One run of a handler with own commits. sql/requests/own_commits.sql describes how idempotency_keys stores an
/// attempt.
struct Attempt {
    Uuid id;
    TimestampTz keep_until;    ///< when the row of the key expires if no response is ever stored
    int takeover_seconds;      ///< for how long the attempt counts as running
    bool case_expires;         ///< whether keep_until also holds if the key becomes an open case
    bool marks_first = false;  ///< whether the row is inserted with its mark
};

/// What a request passes in order to claim its key.
struct Request {
    Uuid principal_id;
    Uuid key;
    Datum action;           ///< text
    Datum request_sha256;   ///< bytea
    TimestampTz called_at;  ///< the time of the claim, which is stored in the column created_at
    TimestampTz expires_at = 0;
    /// From this time on, the cleanup may have deleted the key. So a key without a row is then refused as too old.
    TimestampTz deadline = DT_NOEND;
    bool is_too_new = false;  ///< whether the timestamp in the key, a UUIDv7, is more than one ttl in the future
    std::optional<Attempt> attempt = {};  ///< set only with own commits
};

/// The columns of a new row, besides those that its Request has.
struct NewRow {
    TimestampTz expires_at;
    std::optional<Datum> response_status = {};
    std::optional<Datum> response_body = {};
    std::optional<Uuid> resource_id = {};
};

/// The columns that a request reads from the row of its key. The table's owner can allow NULL in any of them.
struct KeyColumns {
    bool is_completed = false;
    std::optional<Datum> request_sha256;  ///< detoasted
    std::optional<Datum> response_status;
    std::optional<Datum> response_body;  ///< only if it is completed; detoasted into pg::entry_memory()
    std::optional<Uuid> resource_id;
    std::optional<Datum> created_at;
    std::optional<Datum> expires_at;
};

/// The final response to a request.
struct Response {
    std::int16_t status = 0;
    std::optional<Datum> body;  ///< jsonb, allocated in pg::entry_memory()
    std::optional<Uuid> resource_id;
};

/// A row of idempotency_keys, as a request finds it.
struct StoredKey {
    bool completed = false;
    bool same_request = false;  ///< whether the row has the fingerprint of the request that looks it up
    bool is_attempt = false;    ///< whether the row is the claim of an attempt with own commits, still in progress
    Response response;          ///< set only if the row is completed
    TimestampTz created_at = 0;
    TimestampTz expires_at = 0;
    bool has_other_secret = false;  ///< whether its fingerprint cannot be compared with that of the request

    [[nodiscard]] bool is_in_steps() const noexcept { return completed && response.status == STATUS_IN_STEPS; }
};

/// The row of a key that this transaction has claimed.
struct StartedRow {
    /// The table idempotency_keys. InvalidOid if the row is in a partition or a shard, or if the caller lacks the
    /// privilege to read its ctid.
    Oid table = InvalidOid;
    ItemPointerData position{};  ///< the row's ctid, if `table` is valid
    TimestampTz called_at = 0;
    TimestampTz expires_at = 0;
    CommandId next_command = 0;  ///< the command counter just after the claim; a later write raises it
    /// A savepoint that first writes after the claim gets this id, or a later one.
    TransactionId next_xid = InvalidTransactionId;
    /// Whether the row is that of an attempt with own commits. Such a row was committed with Attempt::keep_until as its
    /// expiry, and gets expires_at only when its response is stored.
    bool is_attempt = false;
    Oid partition = InvalidOid;  ///< only for an attempt: the table or partition that has the row, if known
    /// Set for an attempt whose row is not locked yet. The row is then completed only if it has this attempt's mark.
    std::optional<Uuid> marked_by = {};

    /// The expiry to store together with the response. If the request has run for longer than its ttl, the ttl counts
    /// again from now, so that a retry still finds the response.
    /// @return nothing if the row already has the right expiry
    [[nodiscard]] std::optional<TimestampTz> new_end() const {
        const TimestampTz now = GetCurrentTimestamp();
        if (expires_at <= now) {
            return now + (expires_at - called_at);
        }
        return is_attempt ? std::optional(expires_at) : std::nullopt;
    }
};

/// The result of KeyTable::lock_attempt(): the row of an attempt, which this transaction has locked with FOR UPDATE.
struct LockedAttempt {
    bool has_mark;
    StartedRow row;
};

}  // namespace idempotency
