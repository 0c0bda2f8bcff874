// The server's statements that check deferred constraints where a handler would have committed. RELEASE does not check them.
// Used by the stage and by the driver for libpqxx. It is not part of the interface.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"
#include "idempotency/service.hpp"

namespace idempotency::detail {

struct DeferredChecks {
    /// A boolean in SQL: whether the database may have a deferrable constraint. Its value holds for one transaction.
    std::string are_needed;
    /// Runs the checks that are due, and leaves each constraint in its initial mode. Every role can run it.
    std::string due = {};
    /// The same after SET CONSTRAINTS, which also changes constraints of tables that were not written.
    std::string every = {};

    /// False if the database has no pg_idempotency, or a version before 1.4. Then there is only are_needed.
    [[nodiscard]] bool are_installed() const noexcept { return !due.empty(); }
};

/// Asks the database for the statements. Keep them for later requests.
/// @param first_row runs a query under the role of the service
[[nodiscard]] IDEMPOTENCY_EXPORT DeferredChecks
find_deferred_checks(const std::function<protocol::Values(const std::string&)>& first_row);

/// Whether this error of one of the statements can mean that you have to find them again.
[[nodiscard]] IDEMPOTENCY_EXPORT bool outdates_deferred_checks(std::string_view sqlstate) noexcept;

/// The message for checks that are needed, but not installed. It says what to type.
[[nodiscard]] IDEMPOTENCY_EXPORT const char* deferred_checks_are_missing();

}  // namespace idempotency::detail
