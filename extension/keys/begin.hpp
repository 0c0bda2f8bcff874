// idempotency_begin, for the functions that are built on it.
#pragma once

#include "keys/key_table.hpp"
#include "pg/arguments.hpp"

namespace idempotency {

enum class Outcome {
    started,       ///< run the operation, then complete the key
    replay,        ///< the response is stored
    reuse,         ///< the key belongs to another request
    in_progress,   ///< the key was started and not completed
    too_old,       ///< the key is unknown, and may have been forgotten
    too_new,       ///< the key is unknown, and its time is too far ahead
    other_secret,  ///< the key is completed, and its fingerprint cannot be compared with that of the request
};

/// The result of idempotency_begin.
struct Claim {
    Outcome outcome;
    Response response;                      ///< only for replay
    std::optional<TimestampTz> expires_at;  ///< only for started and replay
    TimestampTz created_at = 0;             ///< also for in_progress
    bool has_steps = false;                 ///< only for started: steps of the request have committed
    Oid partition = InvalidOid;             ///< only for a started attempt: as in StartedRow
};

/// Claims a key for this transaction, or finds out what happened to it. If another transaction is using the key, this waits for its end.
/// @throws pg::ServerError IK001 if the wait reached its limit
[[nodiscard]] Claim claim(const KeyTable& table, const Request& request);

/// The first thing that claim() tries. It never waits, and raises none of the errors that a request can cause.
/// @return nothing unless the key is new or completed, and nothing is in the way
[[nodiscard]] std::optional<Claim> claim_at_once(const KeyTable& table, const Request& request);

/// Fills in the times of a request that follow from called_at, from the ttl and from its key.
/// @param ttl interval; nothing for idempotency.key_ttl
/// @throws pg::ServerError 22023 if the ttl is not positive
[[nodiscard]] Request new_request(Request request, std::optional<Datum> ttl);

/// @throws pg::ServerError 22004 for a NULL, 22023 if it does not have 32 bytes
[[nodiscard]] Datum sha256_argument(const pg::Arguments& arguments, int index);

/// The time of a request.
/// @param given timestamptz; nothing for the server's clock
/// @throws pg::ServerError 22023 if the time is infinite
[[nodiscard]] TimestampTz time_of(std::optional<Datum> given);

/// The argument "at", by default the server's clock.
[[nodiscard]] TimestampTz time_argument(const pg::Arguments& arguments, int index);

/// The arguments action, request_sha256, ttl and at of a request, whose key is known.
/// @throws pg::ServerError 22004 for a NULL, 22023 for a value that makes no sense
[[nodiscard]] Request request_arguments(const pg::Arguments& arguments, const Uuid& principal_id, const Uuid& key,
                                        int ttl_index);

/// The row that idempotency_begin returns.
/// @throws pg::ServerError IK006 for too_old and too_new, 55000 for other_secret
[[nodiscard]] Datum row_of(const Claim& claim);

/// Sets idle_in_transaction_session_timeout for this transaction, unless it is set already. A handler can wait for a
/// second connection that in turn waits for this transaction's locks. PostgreSQL cannot detect that deadlock, so only
/// the timeout ends it.
void limit_idle_time();

}  // namespace idempotency
