// Builds the SQL that protocol::Exchange and own_commits::Exchange have a driver send, and reads its results. Only
// three things are ever pasted into an SQL text at run time, besides our savepoint names: the quoted schema, the UUIDs
// for idempotency_mark, and Operation::statement.
#include "store.hpp"

#include <algorithm>
#include <cstdint>
#include <ctime>
#include <iterator>
#include <map>
#include <nlohmann/json.hpp>
#include <utility>

#include "core/final_status.hpp"
#include "core/hex.hpp"
#include "http/header_text.hpp"
#include "idempotency/core/key.hpp"
#include "base/json_scanner.hpp"
#include "base/json_writer.hpp"
#include "base/program_error.hpp"
#include "http/request_ids.hpp"
#include "http/response_checks.hpp"
#include "statement.hpp"

namespace idempotency::store {
namespace {

using nlohmann::json;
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

std::string bytes_of(std::string_view hex) {
    constexpr std::string_view hex_digits = "0123456789abcdef";
    std::string bytes;
    for (std::size_t at = 0; at + 1 < hex.size(); at += 2) {
        bytes += static_cast<char>(hex_digits.find(hex[at]) * 16 + hex_digits.find(hex[at + 1]));
    }
    return bytes;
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
    const auto seconds = std::chrono::floor<std::chrono::seconds>(time);
    const std::time_t since_epoch = seconds.time_since_epoch().count();
    std::tm utc{};
    gmtime_r(&since_epoch, &utc);
    std::string text(32, '\0');
    text.resize(std::strftime(text.data(), text.size(), "%Y-%m-%dT%H:%M:%S.", &utc));
    const std::string fraction = std::to_string(std::chrono::floor<std::chrono::microseconds>(time - seconds).count());
    return text + std::string(6 - fraction.size(), '0') + fraction + 'Z';
}

/// Only the row of open() has this column. PostgreSQL shows the setting with a unit, as in 90s or 10min.
std::chrono::milliseconds idle_limit_in(const protocol::Values& row, std::size_t column) {
    using namespace std::chrono_literals;
    const std::string text = column < row.size() ? row[column].value() : "0";
    std::size_t digits = 0;
    const int number = std::stoi(text, &digits);
    const std::string_view unit = std::string_view(text).substr(digits);
    return number * (unit == "d" ? 24h : unit == "h" ? 1h : unit == "min" ? 1min : unit == "s" ? 1s : 1ms);
}

std::optional<std::string> copy_of(std::optional<std::string_view> text) {
    return text ? std::optional<std::string>(*text) : std::nullopt;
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
        facts.add_text("ttl", std::to_string(operation.ttl.count()) + " seconds");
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

/// Returns the cookie's name from a Set-Cookie value. The name is empty for a cookie that is only a value.
std::string_view name_of_cookie(std::string_view line) {
    const std::size_t end = line.find_first_of("=;");
    std::string_view name = end != std::string_view::npos && line[end] == '=' ? line.substr(0, end) : "";
    name = name.substr(0, name.find_last_not_of(" \t") + 1);
    name.remove_prefix(std::min(name.find_first_not_of(" \t"), name.size()));
    return name;
}

/// The lines of Set-Cookie that a retry gets, as text.
std::vector<std::string> replayed_cookies(const Operation& operation, const http::Response& response) {
    std::vector<std::string_view> lines = response.headers.all("Set-Cookie");
    std::erase_if(lines, [&](std::string_view line) { return !is_replayed(operation, line); });
    std::vector<std::string> texts;
    std::ranges::transform(lines, std::back_inserter(texts), text_of_header);
    return texts;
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
        {"final", std::ranges::count(ending.operation.final_statuses, response.status) > 0},
        {"temporary", ending.frees_key || is_temporary(ending.operation, response.status)}};
    for (const auto& [name, is_set] : flags) {
        if (is_set) {
            facts.add_bool(name, true);
        }
    }
    return facts.text();
}

/// A member of PostgreSQL's own problem document. A replay has none, because its body comes from a handler.
std::optional<std::string> member_of_refusal(const Result& result, std::string_view name) {
    if (result.next != "send" || headers_in(result.headers.value_or("{}")).contains("Idempotent-Replay")) {
        return std::nullopt;
    }
    return text_member_of(result.body.value_or(""), name);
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

Marks marks_of(const Installation& installation, const std::string& claim) {
    // A text with several statements cannot have parameters, so we paste the values in. Each value is parsed as a UUID
    // first, which rules out SQL injection.
    const auto uuid = [&claim](std::string_view name) {
        return text_member_of(claim, name).and_then(Uuid::parse).value().to_string();
    };
    const std::string principal = uuid("principal_id");
    const std::string key = uuid("key");
    const std::string attempt = uuid("attempt");
    const std::string call =
        "SELECT " + installation.schema + ".idempotency_mark('" + principal + "', '" + key + "', '" + attempt + '\'';
    const std::string always = call + ", true)";
    // Check deferred constraints before the mark locks the key. The check can wait for a parallel transaction of the
    // same handler, which needs that lock for its own mark.
    const std::string before = "SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT idempotency_mark; ";
    // This query tells whether the transaction has written, which normally gives the transaction an id. We use the old
    // txid function, because the transaction can be in a second database with PostgreSQL before version 13.
    // With Citus, a write on a worker assigns no id, so we look for the write's lock. A function with force_delegation
    // leaves no lock, so we assume a write if such a function exists. query_to_xml delays the parsing of the inner
    // query, which would fail without Citus because pg_dist_object is missing.
    const char* const has_written = R"(
        SELECT CASE
          WHEN pg_catalog.txid_current_if_assigned() IS NOT NULL THEN true
          WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
          ELSE pg_catalog.query_to_xml($$
            SELECT FROM pg_catalog.pg_locks
            WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
            UNION ALL
            SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$, false, true, '')::text <> ''
        END)";
    const std::chrono::duration<double> takeover_time(
        json::parse(member_of(claim, "takeover_seconds").value()).get<double>());
    return {.first = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; " + always,
            .commit = before + call + ", false); COMMIT",
            .commit_with_effect = before + always + "; COMMIT",
            .recover = "ROLLBACK TO idempotency_mark; " + std::string(has_written),
            .always = {"SELECT " + installation.schema + ".idempotency_mark($1::uuid, $2::uuid, $3::uuid, $4::boolean)",
                       {principal, key, attempt, "true"}},
            .takeover_time = std::chrono::ceil<std::chrono::seconds>(takeover_time)};
}

std::string name_of_key(const std::string& claim) {
    const json members = json::parse(claim);
    return "principal_id " + members.value("principal_id", "") + ", key " + members.value("key", "");
}

bool has_steps(const std::string& claim) { return member_of(claim, "has_steps") == "true"; }

std::optional<Uuid> key_of_step(const std::string& claim) {
    return text_member_of(claim, "step_key").and_then(Uuid::parse);
}

bool is_replayed(const Operation& operation, std::string_view cookie) {
    return std::ranges::find(operation.replay_cookies, name_of_cookie(cookie)) != operation.replay_cookies.end();
}

std::optional<std::string> dropped_cookie(const Operation& operation, const http::Response& response) {
    for (const std::string_view line : response.headers.all("Set-Cookie")) {
        if (!is_replayed(operation, line)) {
            return std::string(name_of_cookie(line));
        }
    }
    return std::nullopt;
}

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

Result result_in(const Installation& installation, protocol::Values row) {
    if (row.size() <= 2) {
        const auto [next, status, headers, body, claim] = columns_of(row.at(0).value());
        return {std::string(next.value()),
                status ? std::optional(integer_in(*status)) : std::nullopt,
                copy_of(headers),
                copy_of(body),
                copy_of(claim),
                idle_limit_in(row, 1)};
    }
    // cppcheck-suppress containerOutOfBounds ; at() throws if a driver has dropped a column
    std::optional<std::string>& body = row.at(3);
    return {.next = row[0].value(),
            .status = row[1].transform([](const std::string& digits) { return std::stoi(digits); }),
            .headers = std::move(row[2]),
            .body = installation.is_binary ? std::move(body) : body.transform(bytes_of),
            .claim = std::move(row.at(4)),
            .idle_limit = idle_limit_in(row, 5)};
}

bool is_reuse(const Result& result) { return member_of_refusal(result, "code") == "idempotency_key_reuse"; }

bool is_refused_for_secret(const Result& result) { return member_of_refusal(result, "reason") == "other_secret"; }

std::optional<std::string> fingerprint_of_other_secret(const Result& result) {
    return result.next == "send" && result.claim ? text_member_of(*result.claim, "fingerprint") : std::nullopt;
}

bool has_waited_in_vain(const Result& result) { return member_of_refusal(result, "code") == "request_in_progress"; }

std::chrono::milliseconds age_of_attempt(const Result& result) {
    const json problem = json::parse(result.body.value_or(""), nullptr, false);
    return std::chrono::milliseconds(problem.is_object() ? problem.value("running_ms", std::int64_t{0}) : 0);
}

std::optional<std::chrono::milliseconds> age_of_slow_attempt(const Result& result) {
    const json problem = json::parse(result.body.value_or(""), nullptr, false);
    if (!problem.contains("age_ms")) {
        return std::nullopt;
    }
    return std::chrono::milliseconds(problem.at("age_ms").get<std::int64_t>());
}

// The parameters travel as one JSON array, and so do the columns.
TextQuery as_text(const Query& query) {
    std::string sql = query.sql;
    json parameters = json::array();
    for (const std::optional<std::string>& value : query.values) {
        const std::string element = "(parameters ->> " + std::to_string(parameters.size()) + ")::";
        parameters.push_back(value ? json(*value) : json());
        const std::string placeholder = '$' + std::to_string(parameters.size()) + "::";
        sql.replace(sql.rfind(placeholder), placeholder.size(), element);
    }
    return {"SELECT coalesce((SELECT pg_catalog.json_agg(value) FROM (" + sql +
                ") AS result, pg_catalog.json_each_text(pg_catalog.to_json(result)))::pg_catalog.text, '[]')"
                " FROM CAST($1::pg_catalog.text AS jsonb) AS parameters",
            parameters.dump(-1, ' ', false, json::error_handler_t::replace)};
}

protocol::Values row_in(const std::string& result) {
    const json columns = json::parse(result, nullptr, false);
    if (!columns.is_array()) {
        throw ProgramError("the function that runs a statement has to return the whole value of its only row");
    }
    protocol::Values row;
    for (const json& column : columns) {
        row.push_back(column.is_null() ? std::nullopt : std::optional(column.get<std::string>()));
    }
    return row;
}

const Headers& headers_in(std::string_view text) {
    // Most responses have the same headers as the last response, so keep the parsed headers.
    thread_local std::pair<std::string, Headers> last{"{}", {}};
    if (text != last.first) {
        const json object = json::parse(text);
        Headers headers;
        for (const auto& [name, values] : object.items()) {
            for (const json& value : values) {  // iterating over a JSON string yields that string
                headers.emplace(name, bytes_of_header(value.get_ref<const std::string&>()));
            }
        }
        last = {std::string(text), std::move(headers)};
    }
    return last.second;
}

void replace_body(http::Response& response, std::string stored) {
    response.body = std::move(stored);
    response.headers.remove("Content-Length");
}

void apply(Result result, http::Response& response) {
    const bool has_own_cookies = response.headers.get("Set-Cookie").has_value();
    for (const auto& [name, value] : headers_in(result.headers.value_or("{}"))) {
        if (name != "Set-Cookie") {
            response.headers.set(name, value);
        } else if (!has_own_cookies) {
            // A replay gets the stored cookies here. The first response already has them, because its handler set them.
            response.headers.add(name, value);
        }
    }
    if (result.body) {
        replace_body(response, *std::move(result.body));
    }
}

http::Response response_in(Result result) {
    http::Response response{result.status.value(), {}, {}};
    apply(std::move(result), response);
    return response;
}

// A binary record has the number of columns, and then each column's type, size and value.
std::array<std::optional<std::string_view>, 5> columns_of(std::string_view record) {
    const auto take = [&record](std::size_t size) {
        const std::string_view bytes = record.substr(0, size);
        record.remove_prefix(bytes.size());
        return bytes;
    };
    std::array<std::optional<std::string_view>, 5> columns;
    const auto count = static_cast<std::size_t>(integer_in(take(4)));
    for (std::size_t column = 0; column < count; ++column) {
        take(4);
        if (const int size = integer_in(take(4)); size >= 0) {  // else it is NULL
            columns.at(column) = take(static_cast<std::size_t>(size));
        }
    }
    return columns;
}

int integer_in(std::string_view bytes) {
    std::uint32_t value = 0;
    for (const char byte : bytes) {
        value = value << 8 | static_cast<unsigned char>(byte);
    }
    return static_cast<int>(value);
}

std::string headers_of(const http::Response& response) { return object_of(response.headers).text(); }

std::optional<Uuid> id_in(const std::string& body) { return Uuid::parse(text_member_of(body, "id").value_or("")); }

}  // namespace idempotency::store
