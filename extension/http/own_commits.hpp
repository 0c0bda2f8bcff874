// The keys of handlers that keep their own commits. sql/own_commits.sql has the rules.
// Used by open and close.
#pragma once

#include <cstdint>
#include <optional>

#include "http/end_request.hpp"
#include "http/protocol.hpp"

namespace idempotency::own_commits {

/// After so long, a retry can take the key over from an attempt that has committed nothing.
[[nodiscard]] int takeover_seconds();

/// The attempt for a request that has its times.
[[nodiscard]] Attempt attempt_of(const Request& request, const Uuid& id);

/// What a request learns from a key in progress.
struct AttemptCheck {
    enum class Verdict {
        running,            ///< or not an attempt with own commits
        free,               ///< the row is deleted, so claim the key again
        reuse,              ///< it has ended, and was another request
        response_not_kept,  ///< it has written, and its response could not be stored
        outcome_unknown,    ///< it has written, and then failed or gone silent
    };

    Verdict verdict = Verdict::running;
    std::optional<int> first_status = {};
};

[[nodiscard]] AttemptCheck check_attempt(const char* schema, const Request& request);

/// What a retry does about an attempt that is still running.
struct Pace {
    std::optional<std::int64_t> running_ms;  ///< the attempt's age, or nothing if it is too old to wait for
    int retry_after = 1;                     ///< in seconds
};

/// @param began when the running attempt claimed its key
[[nodiscard]] Pace pace_retry(const char* schema, TimestampTz began);

/// Stores the response of an attempt, frees its key, or notes that it has ended. The arguments are those of
/// idempotency_close.
[[nodiscard]] protocol::Next close_attempt(Oid function, const Members& claim, const Members& response,
                                           HandlerResponse given);

}  // namespace idempotency::own_commits
