// The two queries that precede a service's first keyed request, and the one check of the database's version.
#include "installation.hpp"

#include <format>

#include "core/text.hpp"
#include "core/version_numbers.hpp"
#include "log/log_text.hpp"
#include "base/program_error.hpp"

namespace idempotency::store {
namespace {

constexpr const char* oldest_version = "2.1";

void require_version(const std::string& version) {
    if (const std::optional<std::string> objection = objection_to(version)) {
        throw ProgramError(*objection);
    }
}

}  // namespace

// We need idempotency_open. The other two names find an installation that is too old to have that function, so that the
// error can name its version.
protocol::Query find_schema() {
    return {R"(
        SELECT pronamespace::pg_catalog.regnamespace::pg_catalog.text,
          CASE WHEN NOT is_usable THEN 'forbidden' END,
          pg_catalog.quote_ident(current_user),
          CASE WHEN proname = 'idempotency_begin_request' THEN '1.0' END,
          CASE WHEN probin IS NOT NULL THEN 'extension' END
        FROM pg_catalog.pg_proc, pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable
        WHERE proname IN ('idempotency_open', 'idempotency_version', 'idempotency_begin_request')
        ORDER BY proname = 'idempotency_open' DESC, proname = 'idempotency_version' DESC,
          is_usable DESC, pg_catalog.pg_function_is_visible(oid) DESC,
          pronamespace::pg_catalog.regnamespace::pg_catalog.text = 'idempotency' DESC, pronamespace
        LIMIT 1)"};
}

protocol::Query find_current_schema() {
    return {R"(
        SELECT pronamespace::pg_catalog.regnamespace::pg_catalog.text
        FROM pg_catalog.pg_proc
        WHERE proname = 'idempotency_open'
        ORDER BY pg_catalog.has_schema_privilege(pronamespace, 'USAGE') DESC,
          pg_catalog.pg_function_is_visible(oid) DESC,
          pronamespace::pg_catalog.regnamespace::pg_catalog.text = 'idempotency' DESC, pronamespace)"};
}

Installation installation_in(const protocol::Values& row, bool is_binary) {
    if (row.empty()) {
        throw ProgramError("the database has no pg_idempotency. " + std::string(how_to_install));
    }
    const std::string& schema = row.at(0).value();
    const std::string& role = row.at(2).value();
    if (row.at(1)) {
        throw ProgramError(missing_grant(role, schema, "permission denied for schema " + schema));
    }
    if (const std::optional<std::string>& version = row.at(3)) {
        require_version(*version);
    }
    return {.schema = schema, .is_binary = is_binary, .role = role, .is_extension = row.at(4).has_value()};
}

protocol::Query read_settings(const Installation& installation) {
    const std::string setting = installation.schema + ".idempotency_setting";
    return {
        "SELECT (1000 * extract(epoch FROM "
        "coalesce(nullif(pg_catalog.current_setting('lock_timeout')::interval, '0'), " +
        setting + "('wait_timeout')::interval)))::bigint::pg_catalog.text, " + setting + "('error_url'), " +
        installation.schema + ".idempotency_version()"};
}

void add_settings(Installation& installation, const protocol::Values& row) {
    require_version(row.at(2).value());
    installation.wait_limit = std::chrono::milliseconds(std::stoll(row.at(0).value()));
    installation.error_url = row.at(1).value();
}

std::string type_of_problem(const Installation& installation, std::string_view code) {
    return with_each_replaced(installation.error_url, "{code}", code);
}

std::optional<std::string> objection_to(const std::string& version) {
    if (numbers_of(version) >= numbers_of(oldest_version)) {
        return std::nullopt;
    }
    return std::format(
        "the database has pg_idempotency {}, but this library needs {} or later."
        R"( To update the database, run "pg_idempotency setup DATABASE". See docs/upgrading.md.)",
        version, oldest_version);
}

}  // namespace idempotency::store
