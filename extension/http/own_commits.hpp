// Handles the keys of handlers with own commits. sql/requests/own_commits.sql has the rules.
#pragma once

#include <cstdint>
#include <optional>

#include "http/end_request.hpp"
#include "http/protocol.hpp"

namespace idempotency::own_commits {

/// idempotency.takeover_after, rounded up to seconds. This long after a claim, a retry can take the key over from an
/// attempt that has committed nothing.
[[nodiscard]] int takeover_seconds();

/// Makes the Attempt for a request, whose called_at and expires_at must be set already.
[[nodiscard]] Attempt attempt_of(const Request& request, const Uuid& id);

/// What a request learns about the earlier attempt that holds its key.
struct AttemptCheck {
    enum class Verdict {
        running,            ///< the attempt is still running, or the row is not that of an attempt
        free,               ///< the attempt committed nothing and its row is now deleted, so claim the key again
        reuse,              ///< the attempt has written and is over, and its request had another fingerprint
        other_secret,       ///< the attempt has written and is over, and its fingerprint is under another secret
        response_not_kept,  ///< the attempt has written, and its response could not be stored
        outcome_unknown,    ///< the attempt has written, and then failed or did not end within takeover_after
    };

    Verdict verdict = Verdict::running;
    std::optional<int> first_status = {};
};

/// Checks the attempt that holds a key in progress, and deletes its row if this request may take the key over.
[[nodiscard]] AttemptCheck check_attempt(const char* schema, const Request& request);

/// Whether a retry may wait for an attempt that is still running, and which Retry-After its client gets.
struct Pace {
    std::optional<std::int64_t> running_ms;  ///< the attempt's age, or nothing if it is beyond the wait limit
    int retry_after = 1;                     ///< in seconds
};

/// @param began when the running attempt claimed its key
[[nodiscard]] Pace pace_retry(const char* schema, TimestampTz began);

/// For an attempt beyond the wait limit: its age in milliseconds, as long as a library may still choose to wait for it.
[[nodiscard]] std::optional<std::int64_t> age_of_slow_attempt(const char* schema, TimestampTz began);

/// Ends an attempt: stores its response, frees its key, or records that it has ended without a stored response. The
/// arguments are those of idempotency_close.
[[nodiscard]] protocol::Next close_attempt(Oid function, const Members& claim, const Members& response,
                                           HandlerResponse given);

}  // namespace idempotency::own_commits
