// Asks the database for the SQL that checks deferred constraints.
#include "idempotency/detail/deferred_checks.hpp"

#include "base/program_error.hpp"
#include "installation.hpp"

namespace idempotency::detail {

DeferredChecks find_deferred_checks(const std::function<protocol::Values(const std::string&)>& first_row) {
    // We run the SQL that idempotency_check_statement returns, so somebody else's function of that name could inject
    // SQL. Therefore look for the function only in the schema of idempotency_open.
    const protocol::Values found = first_row("SELECT name FROM (" + store::find_schema().sql + R"()
          AS found (name, refusal)
        WHERE CASE WHEN refusal IS NULL THEN pg_catalog.has_function_privilege(
          pg_catalog.to_regprocedure(name || '.idempotency_check_statement(boolean)'), 'EXECUTE') END)");
    if (found.empty()) {
        return {.are_needed = R"(EXISTS (
            SELECT FROM pg_catalog.pg_constraint
            WHERE condeferrable AND conname <> 'idempotency_check_completed'))"};
    }
    const std::string& schema = found.at(0).value();
    const std::string function = schema + ".idempotency_check_statement";
    const protocol::Values statements = first_row("SELECT " + function + "(false), " + function + "(true)");
    return {.are_needed = schema + ".idempotency_has_deferrable()",
            .due = statements.at(0).value(),
            .every = statements.at(1).value()};
}

bool outdates_deferred_checks(std::string_view sqlstate) noexcept {
    return sqlstate == "42501" || sqlstate == "42883" || sqlstate == "3F000";
}

const char* deferred_checks_are_missing() {
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): never destroyed, since requests can run during exit()
    static const auto& message = *new std::string(
        "the database has deferrable constraints, and their check needs pg_idempotency and a role that may "
        "use it. " +
        std::string(how_to_install));
    return message.c_str();
}

}  // namespace idempotency::detail
