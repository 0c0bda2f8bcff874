// The exception that everything in this library throws.
#pragma once

#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>

#include "idempotency/core/export.hpp"

namespace idempotency {

/// An error of the database or of the connection to it, with the server's SQLSTATE, detail and hint.
///
/// Errors of the connection have these SQLSTATEs: 08001 no connection could be had in time, 08006 the connection was lost, 08007 it was lost
/// during COMMIT.
class IDEMPOTENCY_EXPORT Error : public std::runtime_error {
public:
    /// The SQLSTATEs that handlers ask for most: if (error.sqlstate() == Error::unique_violation) { ... }
    static constexpr std::string_view not_null_violation = "23502";
    static constexpr std::string_view foreign_key_violation = "23503";
    static constexpr std::string_view unique_violation = "23505";
    static constexpr std::string_view check_violation = "23514";
    static constexpr std::string_view exclusion_violation = "23P01";
    static constexpr std::string_view serialization_failure = "40001";
    static constexpr std::string_view deadlock_detected = "40P01";
    static constexpr std::string_view lock_not_available = "55P03";  ///< NOWAIT, or after lock_timeout
    static constexpr std::string_view query_canceled = "57014";      ///< after statement_timeout, or after a deadline

    /// @param sqlstate five characters
    Error(std::string sqlstate, const std::string& message, std::string detail = {}, std::string hint = {},
          std::string constraint = {})
        : std::runtime_error(message),
          sqlstate_(std::move(sqlstate)),
          detail_(std::move(detail)),
          hint_(std::move(hint)),
          constraint_(std::move(constraint)) {}

    [[nodiscard]] const std::string& sqlstate() const noexcept { return sqlstate_; }  ///< for example 40001
    [[nodiscard]] const std::string& detail() const noexcept { return detail_; }      ///< the server's detail, or empty
    [[nodiscard]] const std::string& hint() const noexcept { return hint_; }          ///< the server's hint, or empty
    /// The name of the constraint that the statement violated, such as orders_sku_key, or empty.
    [[nodiscard]] const std::string& constraint() const noexcept { return constraint_; }

    /// The transaction was rolled back, and running it again may succeed: a conflict with another one, or a lost connection.
    ///
    /// It does not say whether to deliver a message again. It is false while PostgreSQL is down (08001) or the first
    /// delivery is still running (IK001), and a later delivery can succeed after both. See message.hpp.
    [[nodiscard]] bool retryable() const noexcept;

    /// The connection was lost during COMMIT. Nobody knows whether the transaction was committed.
    [[nodiscard]] bool in_doubt() const noexcept { return sqlstate_ == "08007"; }

private:
    std::string sqlstate_;
    std::string detail_;
    std::string hint_;
    std::string constraint_;
};

/// A mistake in the application's code, found by this library or by a driver.
/// Its text is made of constants and names in the code, never of a request, so it can go to any log.
class IDEMPOTENCY_EXPORT ProgramError : public std::logic_error {
public:
    using std::logic_error::logic_error;
};

}  // namespace idempotency
