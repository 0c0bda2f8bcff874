// An error of the database leads to a new attempt, a 503 or a 500. The server cannot decide that, since it may be gone.
// Used by the exchange. tests/vectors/decisions.json has the same rules for all libraries.
#pragma once

#include <atomic>
#include <chrono>
#include <string_view>

#include "idempotency/error.hpp"
#include "idempotency/problem.hpp"

namespace idempotency::retry {

/// A time limit of PostgreSQL or of a pooler often looks like any other lost connection, and would cut off each new run
/// too. So after a loss, a handler runs again only if its attempt was shorter than this. Only tests change it.
inline std::atomic<std::chrono::milliseconds> short_attempt{std::chrono::seconds(1)};

/// Ends a request or a step whose handler does not run again, because a time limit may have ended its session.
class CutOff final : public Error {
public:
    CutOff() : Error("08006", "the connection was lost during a long attempt, so the handler does not run again") {}
};

/// The session has ended, and its transaction with it.
[[nodiscard]] bool is_loss(std::string_view sqlstate);

/// PostgreSQL has ended the session because its transaction was idle or open for too long.
[[nodiscard]] bool is_time_limit(std::string_view sqlstate);

/// The transaction was rolled back, and a new attempt can succeed at once: after a conflict, or on another connection.
[[nodiscard]] bool helps_now(std::string_view sqlstate);

/// A later retry of the client can succeed. The server is shutting down, too busy or a standby, or a time limit was reached.
[[nodiscard]] bool helps_later(std::string_view sqlstate);

/// A few milliseconds, with some chance in it, so that two transactions that collided do not collide again.
[[nodiscard]] std::chrono::microseconds pause_after(int attempt);

/// A request that has failed for good.
struct Failure {
    bool is_temporary = false;
    bool is_in_doubt = false;      ///< a COMMIT had no reply
    bool is_keyed = false;         ///< so a retry finds out what happened
    bool may_have_effect = false;  ///< of a step, or on another connection
};

[[nodiscard]] Problem problem_of(const Failure& failure);

}  // namespace idempotency::retry
