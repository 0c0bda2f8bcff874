// Chooses the warning to log for a refusal, such as the option that would have prevented it.
#include "refusal_advice.hpp"

#include <nlohmann/json.hpp>
#include <string>

namespace idempotency {

std::optional<std::string> advice_for(const http::Response& refusal, bool marks_first, const std::string& principals) {
    using nlohmann::json;
    const json problem = json::parse(refusal.body, nullptr, false);
    if (!problem.is_object() || problem.value("reason", "") == "other_secret") {  // Call has logged which secret it is
        return std::nullopt;
    }
    const bool is_unknown = problem.value("code", "") == "outcome_unknown";
    if (is_unknown && marks_first) {
        return "a handler has failed or its process has died, so retries with its key get a 409 outcome_unknown. If"
               " the handler sends some status only before it has done anything, add that status to"
               " Operation::temporary_statuses, so that the retry runs. idempotency_unknown_outcomes() lists these"
               " keys, and idempotency_resolve() or idempotency_release() settles one.";
    }
    if (is_unknown) {
        return "a request has failed after a write, so retries with its key get a 409 outcome_unknown. If that write"
               " only counts or logs requests, put the library behind your rate limiter, which then counts replays too,"
               " or list the table in the setting bookkeeping_tables, so that a retry writes to it again. Otherwise add"
               " 500 to Operation::temporary_statuses, with which a retry repeats all writes. Or set Operation::atomic"
               " to true, which undoes the writes even after a crash, but also undoes counters, holds locks until the"
               " response, and needs jobs and emails to wait for on_commit.";
    }
    if (problem.value("code", "") == "unknown_principal") {
        return "a request got a 401, because its user has no row in the table " + principals +
               ". To add such users, set the option create_principals to true. If your users are in another"
               " table principals, first see man pg_idempotency, section CHOOSING THE SCHEMA.";
    }
    const bool has_wrong_format = problem.value(json::json_pointer("/errors/0/code"), "") == "invalid_format";
    const bool accepts_text = problem.value("detail", "").ends_with("visible characters.");
    if (has_wrong_format && !accepts_text) {
        return R"(a key was refused because of its format. To accept any key, set the option key_format to "text".)";
    }
    return std::nullopt;
}

std::string code_of(const http::Response& refusal) {
    const nlohmann::json problem = nlohmann::json::parse(refusal.body, nullptr, false);
    return problem.is_object() ? problem.value("code", "") : "";
}

bool claims_success(const http::Response& response) {
    const bool is_page = response.headers.get("Content-Type").value_or("").starts_with("text/html");
    return response.status <= 303 && !(is_page && response.body.contains("<form"));
}

}  // namespace idempotency
