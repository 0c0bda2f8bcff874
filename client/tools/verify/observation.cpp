// The facts about one write.
#include "observation.hpp"

#include <algorithm>
#include <nlohmann/json.hpp>

namespace verify {
namespace {

/// A member of the response's problem document (RFC 9457), or an empty text.
std::string problem_member(const Response& response, const char* name) {
    const nlohmann::json problem = nlohmann::json::parse(response.body(), nullptr, false);
    const bool has_member = response.result_int() >= 400 && problem.contains(name) && problem[name].is_string();
    return has_member ? problem[name].get<std::string>() : "";
}

/// With a 5xx, the same code comes from a request without a key that has lost its database.
bool has_unknown_outcome(const Response& response) {
    return response.result_int() == 409 && problem_member(response, "code") == "outcome_unknown";
}

Tables joined(std::initializer_list<Tables> parts) {
    Tables all;
    for (const Tables& part : parts) {
        all.insert(part.begin(), part.end());
    }
    return all;
}

}  // namespace

bool is_replay(const Response& response) { return response.count("Idempotent-Replay") > 0; }

bool withholds_secret(const Response& response) { return problem_member(response, "reason") == "one_time_secret"; }

bool was_not_kept(const Response& response) { return problem_member(response, "code") == "response_not_kept"; }

bool is_run(const Response& response) {
    if (is_replay(response) || withholds_secret(response) || was_not_kept(response) || has_unknown_outcome(response)) {
        return false;
    }
    const std::string code = problem_member(response, "code");
    return code != "request_in_progress" && code != "idempotency_key_reuse";
}

bool is_successful_run(const Response& response) { return is_run(response) && response.result_int() < 400; }

bool is_refusal(const Response& response) {
    const std::string code = problem_member(response, "code");
    const bool is_about_key =
        code == "validation_failed" && problem_member(response, "detail").contains("Idempotency-Key");
    return response.result_int() >= 500 || is_about_key || code == "unknown_principal" ||
           code.starts_with("idempotency_key_");
}

bool has_graphql_errors(const Response& response) {
    const nlohmann::json body = nlohmann::json::parse(response.body(), nullptr, false);
    if (response.result_int() != 200 || !body.contains("errors")) {
        return false;
    }
    const nlohmann::json& errors = body["errors"];
    return errors.is_array() && !errors.empty() && errors[0].contains("message");
}

const Response& Observation::original() const {
    const auto rank = [](const Response& one) { return !is_run(one) ? 2 : one.result_int() >= 400 ? 1 : 0; };
    return *std::ranges::min_element(copies(), {}, rank);
}

Tables Observation::outside() const { return joined({before_retry.outside, during_retry.outside}); }

Tables Observation::written() const {
    return joined({outside(), before_retry.keyed, before_retry.marked, during_retry.keyed, during_retry.marked});
}

}  // namespace verify
