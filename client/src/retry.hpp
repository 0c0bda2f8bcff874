// An error of the database leads to a new attempt, a 503 or a 500. The server cannot decide that, since it may be gone.
// Used by the exchange. tests/vectors/decisions.json has the same rules for all libraries.
#pragma once

#include <chrono>
#include <string_view>

#include "idempotency/problem.hpp"

namespace idempotency::retry {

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
