// Builds the calls of idempotency_open and idempotency_close. Only the quoted schema, our savepoint names and
// Operation::statement are ever pasted into their text.
#include "queries.hpp"

#include <algorithm>
#include <cstdint>
#include <format>
#include <map>
#include <utility>

#include "base/json_scanner.hpp"
#include "base/json_writer.hpp"
#include "cookies.hpp"
#include "core/final_status.hpp"
#include "core/hex.hpp"
#include "http/header_text.hpp"
#include "http/request_ids.hpp"
#include "idempotency/core/key.hpp"
#include "statement.hpp"

namespace idempotency::store {
namespace {

using protocol::Command;
using protocol::Query;

/// Replaces the bytes that PostgreSQL may not accept as text: NUL, and all that are not ASCII. Also cuts off a key that
/// is far too long. idempotency_open refuses the result as it would the original.
std::string printable(std::string_view key) {
    std::string text(key.substr(0, key_header_size_max + 1));
    std::ranges::replace_if(
        text, [](char c) { return c == '\0' || static_cast<unsigned char>(c) >= 0x80; }, '\x7F');
    return text;
}

/// The bytes as the text of a bytea.
std::string bytea_of(std::string_view bytes) {
    return "\\x" + to_hex({reinterpret_cast<const std::uint8_t*>(bytes.data()), bytes.size()});
}

/// Builds the SELECT that calls idempotency_open or idempotency_close. In binary format, it selects the function's
/// whole row as one composite value, which is cheapest for PostgreSQL. In text format, it selects each column.
std::string select(const Installation& installation, std::string_view call, const std::string& more_columns = "") {
    const std::string function = installation.schema + '.' + std::string(call);
    if (installation.is_binary) {
        return "SELECT " + function + more_columns;
    }
    return "SELECT next, status, headers, pg_catalog.encode(body, 'hex'), claim" + more_columns + " FROM " + function;
}

/// A parameter such as $1 as jsonb. In the SQL-only installation, idempotency_jsonb would only add a call to the cast.
std::string as_jsonb(const Installation& installation, const std::string& parameter) {
    return installation.is_extension ? installation.schema + ".idempotency_jsonb(" + parameter + "::text)"
                                     : parameter + "::jsonb";
}

/// Writes a time in ISO 8601, which PostgreSQL reads the same with every DateStyle and TimeZone.
std::string timestamp_of(std::chrono::system_clock::time_point time) {
    return std::format("{:%FT%TZ}", std::chrono::floor<std::chrono::microseconds>(time));
}

/// The JSON argument of idempotency_open.
std::string facts_of(const Opening& opening) {
    const Operation& operation = opening.operation;
    JsonWriter facts;
    if (const std::optional<Actor::Guest>& guest = opening.actor.as_guest) {
        facts.add_bool("guest", true);
        facts.add_text("user", guest->id_sha256);
        if (guest->tenant) {
            facts.add_text("tenant", *guest->tenant);
        }
    } else {
        facts.add_text("user", opening.actor.principal_id.value().to_string());
    }
    facts.add_text("key", printable(opening.key));
    facts.add_text("action", operation.action);
    facts.add_text("fingerprint", opening.fingerprints.current);
    facts.add_text("correlation_id", opening.correlation_id);
    if (opening.is_sealed) {
        facts.add_bool("sealed", true);
    }
    if (!opening.fingerprints.older.empty()) {
        facts.add_texts("older_fingerprints", opening.fingerprints.older);
    }
    if (!operation.location.empty()) {
        facts.add_text("location", text_of_header(operation.location));
    }
    if (operation.ttl.count() != 0) {
        facts.add_text("ttl", std::format("{} seconds", operation.ttl.count()));
    }
    if (!operation.replay_cookies.empty()) {
        facts.add_bool("replay_cookies", true);
    }
    if (!opening.options.key_format.empty()) {
        facts.add_text("key_format", opening.options.key_format);
    }
    if (opening.options.existing_handlers) {
        facts.add_bool("existing_handler", true);
    }
    if (!opening.options.create_principals) {
        facts.add_bool("create_principal", false);
    }
    if (opening.step) {
        facts.add_text("step", *opening.step);
    }
    if (opening.at) {
        facts.add_text("at", timestamp_of(*opening.at));
    }
    if (opening.attempt) {
        facts.add_text("attempt", opening.attempt->to_string());
    }
    if (opening.marks_first) {
        facts.add_bool("mark_first", true);
    }
    return facts.text();
}

/// An object with an array of values for each name. It leaves out the headers that can be credentials, because
/// PostgreSQL logs the parameters of slow statements.
JsonWriter object_of(const http::Headers& headers) {
    std::map<std::string_view, std::vector<std::string>> values_by_name;
    for (const auto& [name, value] : headers) {
        if (const std::string lower = lower_case_header_name(name); lower != "set-cookie" && lower != "authorization") {
            values_by_name[name].push_back(text_of_header(value));
        }
    }
    JsonWriter object;
    for (const auto& [name, values] : values_by_name) {
        object.add_texts(name, values);
    }
    return object;
}

/// The JSON argument of idempotency_close.
std::string facts_of(const http::Response& response, const Ending& ending) {
    JsonWriter facts;
    facts.add_number("status", response.status);
    if (ending.is_secret) {
        // The secret can be in any header, so idempotency_close gets no header values, only an empty Location if the
        // response has that header.
        facts.add_bool("secret", true);
        if (response.headers.get("Location")) {
            JsonWriter headers;
            headers.add_text("Location", "");
            facts.add_object("headers", headers);
        }
    } else if (response.headers.begin() != response.headers.end()) {
        facts.add_object("headers", object_of(response.headers));
        if (const std::vector<std::string> cookies = replayed_cookies(ending.operation, response); !cookies.empty()) {
            facts.add_texts("cookies", cookies);
        }
    }
    if (const std::optional<Uuid> id = ending.is_secret ? id_in(response.body) : ending.resource_id) {
        facts.add_text("resource_id", id->to_string());
    }
    if (!ending.sqlstates.empty()) {
        facts.add_texts("sqlstates", ending.sqlstates);
    }
    if (ending.steps) {
        facts.add_texts("steps", *ending.steps);
    }
    if (ending.unsealed_size > 0) {
        facts.add_number("size", static_cast<std::int64_t>(ending.unsealed_size));
    }
    const std::pair<const char*, bool> flags[] = {
        {"undone", ending.is_undone},
        {"has_effect", ending.has_effect},
        {"resumed", ending.is_resumed},
        {"incomplete", ending.is_incomplete},
        {"marked", ending.has_mark},
        {"final", ending.is_final || std::ranges::count(ending.operation.final_statuses, response.status) > 0},
        {"temporary", ending.frees_key || is_temporary(ending.operation, response.status)}};
    for (const auto& [name, is_set] : flags) {
        if (is_set) {
            facts.add_bool(name, true);
        }
    }
    return facts.text();
}

}  // namespace

Query open(const Installation& installation, const Opening& opening, const std::optional<std::string>& previous) {
    const std::string call = "idempotency_open(" + as_jsonb(installation, "$1") + ", $2::json)";
    // With own commits, no transaction of ours waits for the handler.
    const char* const idle_limit =
        opening.attempt ? "" : ", pg_catalog.current_setting('idle_in_transaction_session_timeout')";
    return {select(installation, call, idle_limit), {facts_of(opening), previous}};
}

Command set_savepoint() { return {"SAVEPOINT " + savepoint_name(0)}; }
Command undo() { return {"ROLLBACK TO " + savepoint_name(0)}; }

bool is_temporary(const Operation& operation, int status) {
    return std::ranges::find(operation.temporary_statuses, status) != operation.temporary_statuses.end();
}

bool is_final_error_of(const Operation& operation, int status) {
    return is_final_error(status) || std::ranges::count(operation.final_statuses, status) > 0;
}

Query close(const Installation& installation, const std::string& claim, http::Response response, const Ending& ending) {
    const std::string call = "idempotency_close($1::json, " + as_jsonb(installation, "$2") + ", $3::bytea)";
    Query query{select(installation, call), {claim, facts_of(response, ending), {}}};
    if (!ending.is_secret && !response.body.empty()) {
        query.values.back() = installation.is_binary ? std::move(response.body) : bytea_of(response.body);
        query.ends_with_bytes = installation.is_binary;
    }
    return query;
}

// The claim is saved in a setting, where close_with_statement() reads it. If the key is not new, we pass NULL as the
// setting's name on purpose: set_config then raises an error, which keeps the application's statement from running.
Command open_for_statement(const Installation& installation, const Opening& opening) {
    Command command{
        "SELECT pg_catalog.set_config(CASE (opened).next WHEN 'run' THEN 'idempotency_claim.statement' END,"
        " (opened).claim::pg_catalog.text, true) FROM (SELECT " +
        installation.schema + ".idempotency_open(" + as_jsonb(installation, "$1") + ") AS opened OFFSET 0) AS called"};
    command.values.emplace_back(facts_of(opening));
    return command;
}

Query close_with_statement(const Installation& installation, const Operation& operation, const http::Request& request,
                           const Uuid& principal_id) {
    // idempotency_close returns no body if it has stored the response body unchanged. We then return the response body
    // that Operation::statement has produced. The cast to json raises an error if that body is not JSON.
    const std::string body = "coalesce((closed).body, pg_catalog.convert_to(nullif(body, '')::json::text, 'UTF8'))";
    const std::string close =
        "SELECT (closed).next, (closed).status::text, (closed).headers::text, " +
        (installation.is_binary ? body : "pg_catalog.encode(" + body + ", 'hex')") + ", NULL FROM (SELECT body, " +
        installation.schema +
        ".idempotency_close(pg_catalog.current_setting('idempotency_claim.statement')::json,"
        " pg_catalog.jsonb_build_object('status', CASE WHEN status < 300 AND one_time_secret IS NOT TRUE THEN status"
        " ELSE 0 END), pg_catalog.convert_to(body, 'UTF8')) AS closed FROM response OFFSET 0) AS called";
    return {.sql = with_request(operation.statement, close),
            .values = {request.body.empty() ? std::nullopt : std::optional(request.body), principal_id.to_string(),
                       std::string(request.path())}};
}

std::string headers_of(const http::Response& response) { return object_of(response.headers).text(); }

std::optional<Uuid> id_in(const std::string& body) { return Uuid::parse(text_member_of(body, "id").value_or("")); }

}  // namespace idempotency::store
