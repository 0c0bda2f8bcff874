// The statements that check deferred constraints where a handler would have committed. They are needed because the
// RELEASE of a savepoint checks nothing.
// Used by the stage and by the driver for libpqxx. It is not part of the interface.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"
#include "idempotency/service.hpp"

namespace idempotency::detail {

struct DeferredChecks {
    /// An SQL expression that says whether the database may have a deferrable constraint. Its value holds for one
    /// transaction.
    std::string are_needed;
    /// The statement that runs the pending checks, and leaves each constraint in its initial mode. Every role can run
    /// it.
    std::string due = {};
    /// Replaces `due` after SET CONSTRAINTS, which also changes the constraints of tables that were not written.
    std::string every = {};

    /// False if the database has no pg_idempotency, or a version before 1.4. Then only are_needed is set.
    [[nodiscard]] bool are_installed() const noexcept { return !due.empty(); }
};

/// Asks the database for the statements. Keep them for later requests.
/// @param first_row runs a query under the role of the service
[[nodiscard]] IDEMPOTENCY_EXPORT DeferredChecks
find_deferred_checks(const std::function<protocol::Values(const std::string&)>& first_row);

/// Whether this error of a check can mean that the statements are outdated, so that you have to find them again.
[[nodiscard]] IDEMPOTENCY_EXPORT bool outdates_deferred_checks(std::string_view sqlstate) noexcept;

/// The error message for checks that are needed, but not installed. It names the command that installs them.
[[nodiscard]] IDEMPOTENCY_EXPORT const char* deferred_checks_are_missing();

}  // namespace idempotency::detail
