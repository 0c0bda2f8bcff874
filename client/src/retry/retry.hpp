// Whether a database error leads to a new attempt, a 503 or a 500. The library decides, because PostgreSQL may be down.
// tests/vectors/decisions.json has the same rules for all libraries.
#pragma once

#include <atomic>
#include <chrono>
#include <string_view>

#include "idempotency/error.hpp"
#include "idempotency/problem.hpp"

namespace idempotency::retry {

/// After a lost connection, a handler runs again only if its attempt was shorter than this. A time limit of PostgreSQL
/// or of a pooler often looks like any other lost connection, and would cut off each new run too. Only tests change it.
inline std::atomic<std::chrono::milliseconds> short_attempt{std::chrono::seconds(1)};

/// The error for a connection that was lost during a long attempt. A time limit may have ended the session, and would
/// end the next run too, so the request or step fails instead of running its handler again.
class CutOff final : public Error {
public:
    CutOff() : Error("08006", "the connection was lost during a long attempt, so the handler does not run again") {}
};

/// The error that we throw if the application's AtMostOnce::RunStatement throws without a SQLSTATE. Nobody knows then
/// whether the statement was sent, and we report 08001 (no connection). After 08006 (connection lost), the library
/// would assume that the key may be claimed. During an outage, every request would then start a thread to close its
/// key.
struct Unexplained : Error {
    explicit Unexplained(const std::string& message) : Error("08001", message) {}
};

/// Whether the error says that the session has ended, and its transaction with it.
[[nodiscard]] bool is_loss(std::string_view sqlstate);

/// Whether PostgreSQL has ended the session because its transaction was idle or open for too long.
[[nodiscard]] bool is_time_limit(std::string_view sqlstate);

/// Whether the transaction was rolled back and a new attempt can succeed at once, as after a conflict or a lost
/// connection.
[[nodiscard]] bool helps_now(std::string_view sqlstate);

/// Whether a later retry by the client can succeed, for example because PostgreSQL is shutting down, too busy or a
/// standby, or because a time limit was reached.
[[nodiscard]] bool helps_later(std::string_view sqlstate);

/// Whether the error is the application's own mistake, whatever its SQLSTATE suggests.
[[nodiscard]] bool is_usage_error(const Error& error);

/// Whether a later retry can succeed. Prefer this overload, because a SQLSTATE alone does not reveal a usage error.
[[nodiscard]] bool helps_later(const Error& error);

/// The pause before the next attempt. It starts at a few milliseconds, and is partly random so that two transactions
/// that collided do not collide again.
[[nodiscard]] std::chrono::microseconds pause_after(int attempt);

/// A request that has failed for good.
struct Failure {
    bool is_temporary = false;
    bool is_in_doubt = false;      ///< a COMMIT had no reply
    bool is_keyed = false;         ///< the request has a key, so its retry is safe even if is_in_doubt
    bool may_have_effect = false;  ///< work may have committed in a step, or on another connection
};

[[nodiscard]] Problem problem_of(const Failure& failure);

}  // namespace idempotency::retry
