// Which errors get a new attempt, and what the client is told after the last one.
#include "retry.hpp"

#include <algorithm>
#include <random>
#include <string>

#include "core/conflicts.hpp"
#include "idempotency/core/sqlstate.hpp"
#include "idempotency/detail/usage_error.hpp"

namespace idempotency::retry {
namespace {

Problem busy(std::string detail) {
    Problem problem{503, "service_unavailable", std::move(detail)};
    problem.headers.set("Retry-After", "1");
    return problem;
}

}  // namespace

bool is_loss(std::string_view sqlstate) { return sqlstate.starts_with("08") || sqlstate.starts_with("57P"); }

bool is_time_limit(std::string_view sqlstate) { return sqlstate == "25P03" || sqlstate == "25P04"; }

bool helps_now(std::string_view sqlstate) {
    // Two connection errors get no immediate new attempt. After 08001, the pool has already waited for a connection.
    // After 08007, the COMMIT may have succeeded.
    const bool is_lost = sqlstate == "08006" || sqlstate.starts_with("57P");
    return is_conflict(sqlstate) || is_lost;
}

bool helps_later(std::string_view sqlstate) {
    const bool is_timeout = is_time_limit(sqlstate) || sqlstate == sqlstate::request_in_progress;
    return helps_now(sqlstate) || is_timeout || sqlstate == "25006" || sqlstate.starts_with("08") ||
           sqlstate.starts_with("53") || sqlstate.starts_with("57");
}

bool is_usage_error(const Error& error) { return dynamic_cast<const detail::UsageError*>(&error) != nullptr; }

bool helps_later(const Error& error) { return helps_later(error.sqlstate()) && !is_usage_error(error); }

std::chrono::microseconds pause_after(int attempt) {
    constexpr double first = 5'000;
    constexpr double longest = 200'000;
    thread_local std::minstd_rand chance{std::random_device{}()};
    const double pause = std::min(longest, first * static_cast<double>(1 << std::clamp(attempt - 1, 0, 10)));
    return std::chrono::microseconds(static_cast<long>(pause * std::uniform_real_distribution<>(0.5, 1.0)(chance)));
}

Problem problem_of(const Failure& failure) {
    const std::string lost = "The connection to the database was lost during the commit. ";
    if (failure.is_in_doubt && failure.is_keyed) {
        return busy(lost + "Retry later with the same key.");
    }
    if (failure.is_in_doubt) {
        return {500, "outcome_unknown", lost + "Check whether the request took effect before you send it again."};
    }
    if (failure.is_temporary) {
        return busy(failure.may_have_effect ? "The server is busy. Retry later."
                                            : "The server is busy. Nothing was changed. Retry later.");
    }
    return {500, "internal_error", "Something went wrong on the server."};
}

}  // namespace idempotency::retry

bool idempotency::Error::retryable() const noexcept { return is_conflict(sqlstate_) || sqlstate_ == "08006"; }
