// Checks deferred constraints and ends SET LOCAL where a handler would have committed. The release of a savepoint does
// neither.
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "http/request_ids.hpp"
#include "transaction_state.hpp"

namespace idempotency {
namespace {

// Before the handler first changes its role, we save the old role in the setting idempotency_claim.role. We use a
// setting and not a variable, so that a rollback to a savepoint undoes the change and the saved value together.
constexpr std::string_view save_role = R"(
    SELECT pg_catalog.set_config('idempotency_claim.role', pg_catalog.current_setting('role'), true)
    WHERE coalesce(pg_catalog.current_setting('idempotency_claim.role', true), '') = '')";
constexpr std::string_view return_to_role = R"(
    SELECT pg_catalog.set_config('role', remembered, true)
    FROM pg_catalog.current_setting('idempotency_claim.role', true) AS remembered
    WHERE remembered <> '')";
/// Switches to the role from before the handler changed it, or else to the connection's default role.
constexpr std::string_view take_role_of_service = R"(
    SELECT pg_catalog.set_config('role', nullif(pg_catalog.current_setting('idempotency_claim.role', true), ''), true))";

}  // namespace

/// Asks our SQL functions for the statement that checks deferred constraints. The handler may have set a role that
/// cannot see those functions. So if they are not found, we look again under the service's role.
detail::DeferredChecks Transaction::State::find_deferred_checks() {
    const auto first_row = [this](const std::string& sql) {
        queue.push_back({sql, {}});
        const Rows rows = flush(false).back();
        protocol::Values row;
        for (std::size_t column = 0; !rows.empty() && column < rows.columns(); ++column) {
            row.push_back(rows[0][column].as<std::optional<std::string>>());
        }
        return row;
    };
    detail::DeferredChecks checks = detail::find_deferred_checks(first_row);
    if (checks.are_installed()) {
        return checks;
    }
    const std::string role = first_row("SELECT pg_catalog.current_setting('role')").at(0).value();
    queue.push_back({std::string(take_role_of_service), {}});
    checks = detail::find_deferred_checks(first_row);
    queue.push_back({"SELECT pg_catalog.set_config('role', $1, true)", {role}});
    return checks;
}

std::optional<Statement> Transaction::State::deferred_check(bool has_set_constraints) {
    std::optional<detail::DeferredChecks>& checks = session->deferred_checks;
    if (!checks) {
        checks = find_deferred_checks();
    }
    if (!checks->are_installed()) {
        queue.push_back({"SELECT " + checks->are_needed, {}});
        if (!flush(false).back()[0][0].as<bool>()) {
            return std::nullopt;
        }
        // Our cached result says that the functions are missing, but somebody may have installed them since.
        checks = find_deferred_checks();
    }
    if (!checks->are_installed()) {
        // The constraints cannot be checked, so the request must not commit even if the handler catches the exception.
        session->request->commit_forbidden = true;
        throw ProgramError(detail::deferred_checks_are_missing());
    }
    return Statement{has_set_constraints ? checks->every : checks->due, {}};
}

Transaction::State::Settings Transaction::State::read_settings() {
    add({"SELECT pg_catalog.current_setting('role'), pg_catalog.current_setting('search_path')", {}});
    const Row row = flush(false).back()[0];
    return {{"ROLE", row[0].as<std::string>()}, {"SEARCH_PATH", row[1].as<std::string>()}};
}

void Transaction::State::end_local_settings(const Settings& before) {
    for (const auto& [name, value] : before) {
        queue.push_back({"SELECT pg_catalog.set_config($1, $2, true)", {name, value}});
    }
}

void Transaction::State::remember_role() { queue.push_back({std::string(save_role), {}}); }

// PostgreSQL refuses SET TRANSACTION READ WRITE after a transaction's first query. But a read-only mode ends with the
// savepoint in which it was set, so we release the savepoint that encloses the handler.
void Transaction::State::end_read_only() { queue.push_back({"RELEASE " + savepoint_name(0), {}}); }

void Transaction::State::end_role() {
    if (std::optional<Statement> check = deferred_check(/*has_set_constraints=*/false)) {
        // Run the deferred triggers before we reset the role. They then run under the handler's role, as they would if
        // the handler itself had committed.
        queue.push_back(*std::move(check));
    }
    queue.push_back({std::string(return_to_role), {}});
}

}  // namespace idempotency
