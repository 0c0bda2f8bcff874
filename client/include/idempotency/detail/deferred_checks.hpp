// The statements that check deferred constraints where a handler would have committed. They are needed because the
// RELEASE of a savepoint checks nothing.
// It is not part of the interface.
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
    /// The statement that checks the deferred constraints now, and then leaves each constraint in its initial mode
    /// (deferred or immediate). Every role can run this statement.
    std::string due = {};
    /// The statement to use instead of `due` once the handler has run SET CONSTRAINTS. It covers every deferrable
    /// constraint, because SET CONSTRAINTS also changes the mode of constraints on tables that were not written.
    std::string every = {};

    /// False if the database lacks our functions, or if the role may not call them.
    /// In that case every member except `are_needed` is empty.
    [[nodiscard]] bool are_installed() const noexcept { return !due.empty(); }
};

/// Asks the database for the SQL that checks deferred constraints. Keep the result for later requests.
/// @param first_row runs a query under the role of the service
[[nodiscard]] IDEMPOTENCY_EXPORT DeferredChecks
find_deferred_checks(const std::function<protocol::Values(const std::string&)>& first_row);

/// Whether this SQLSTATE, raised by a statement of DeferredChecks, can mean that a function, schema or privilege is
/// gone. In that case, call find_deferred_checks() again.
[[nodiscard]] IDEMPOTENCY_EXPORT bool outdates_deferred_checks(std::string_view sqlstate) noexcept;

/// The error message for a database that has deferrable constraints, but lacks our functions to check them. It names
/// the command that installs the functions.
[[nodiscard]] IDEMPOTENCY_EXPORT const char* deferred_checks_are_missing();

}  // namespace idempotency::detail
