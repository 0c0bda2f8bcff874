// The verdict on one write.
#include "verdict.hpp"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <regex>

namespace verify {
namespace {

/// A member of the response's problem document (RFC 9457), or an empty text.
std::string problem_member(const Response& response, const char* name) {
    const nlohmann::json problem = nlohmann::json::parse(response.body(), nullptr, false);
    const bool has_member = response.result_int() >= 400 && problem.contains(name) && problem[name].is_string();
    return has_member ? problem[name].get<std::string>() : "";
}

/// It stands for a replay, and differs by design.
bool withholds_secret(const Response& response) { return problem_member(response, "reason") == "one_time_secret"; }

bool is_replay(const Response& response) { return response.count("Idempotent-Replay") > 0; }

/// Whether it may come from the handler, and not from a look at the key.
bool is_run(const Response& response) {
    const std::string code = problem_member(response, "code");
    return !is_replay(response) && !withholds_secret(response) && code != "request_in_progress" &&
           code != "idempotency_key_reuse";
}

/// Tests send bad requests on purpose, so most 4xx are no fault.
bool is_refusal(const Response& response) {
    const std::string code = problem_member(response, "code");
    const bool is_about_key =
        code == "validation_failed" && problem_member(response, "detail").find("Idempotency-Key") != std::string::npos;
    return response.result_int() >= 500 || is_about_key || code == "unknown_principal" ||
           code.starts_with("idempotency_key_");
}

/// These headers describe one message, and the protocol or the server around it does not replay them.
bool may_differ(boost::beast::string_view name, const std::vector<std::string>& ignored_headers) {
    static const std::regex usual(
        "connection|content-length|date|expires|idempotent-replay|keep-alive|retry-after|server-timing|set-cookie|"
        "traceparent|transfer-encoding|vary|x-response-time|x-runtime|(x-)?(correlation-id|request-id|ratelimit.*)",
        std::regex::icase);
    const auto is_named = [&](const std::string& ignored) { return boost::beast::iequals(ignored, name); };
    return std::regex_match(text_of(name), usual) || std::ranges::any_of(ignored_headers, is_named);
}

/// Several lines of a header mean the same as one with commas.
std::string value_of(const Response& response, boost::beast::string_view name) {
    std::string value;
    for (auto [line, end] = response.equal_range(name); line != end; ++line) {
        value += text_of(line->value()) + ", ";
    }
    return value;
}

std::set<std::string> differences(const Response& original, const Response& retry,
                                  const std::vector<std::string>& ignored_headers) {
    if (original.result_int() != retry.result_int()) {
        return {"status " + std::to_string(retry.result_int()) + " after " + std::to_string(original.result_int())};
    }
    std::set<std::string> found;
    if (original.body() != retry.body()) {
        found.insert("body");
    }
    for (const Response* response : {&original, &retry}) {
        for (const auto& header : *response) {
            const boost::beast::string_view name = header.name_string();
            if (!may_differ(name, ignored_headers) && value_of(original, name) != value_of(retry, name)) {
                found.insert("header " + text_of(name));
            }
        }
    }
    return found;
}

Tables joined(Tables first, const Tables& second) {
    first.insert(second.begin(), second.end());
    return first;
}

bool has_run_twice(const Observation& seen) {
    if (!seen.during_retry.keyed.empty() && seen.original().result_int() < 500) {  // a retry finishes failed steps
        return true;
    }
    const auto is_successful_run = [](const Response& one) { return is_run(one) && one.result_int() < 400; };
    // A retry can end before its key is read, as after a request that has deleted its own token. So it counts only
    // if a write had no key.
    const bool has_unkeyed_write = !seen.before_retry.outside.empty() || !seen.during_retry.outside.empty();
    return has_unkeyed_write ? std::ranges::count_if(seen.responses, is_run) > 1
                             : std::count_if(seen.responses.begin(), seen.responses.end() - 1, is_successful_run) > 1;
}

}  // namespace

const Response& Observation::original() const {
    const auto rank = [](const Response& one) { return !is_run(one) ? 2 : one.result_int() >= 400 ? 1 : 0; };
    return *std::ranges::min_element(responses.begin(), responses.end() - 1, {}, rank);
}

Finding judge(const Observation& seen, const std::vector<std::string>& ignored_headers) {
    const Response& original = seen.original();
    const Tables outside = joined(seen.before_retry.outside, seen.during_retry.outside);
    const Tables written = joined(outside, joined(seen.before_retry.keyed, seen.during_retry.keyed));
    if (!written.empty() && has_run_twice(seen)) {
        return {Verdict::ran_twice, written};
    }
    if (!outside.empty()) {
        return {Verdict::wrote_outside, outside};
    }
    if (is_refusal(original)) {
        return {Verdict::refused, {"status " + std::to_string(original.result_int())}};
    }
    std::set<std::string> different;
    for (const Response& response : seen.responses) {
        const bool is_retry = &response == &seen.responses.back();
        // A copy may get a 409 while the first one runs, and a request without an effect may run again.
        const bool must_be_equal = is_replay(response) || (is_retry && !written.empty());
        if (must_be_equal && !withholds_secret(response)) {
            different.merge(differences(original, response, ignored_headers));
        }
    }
    if (!written.empty() && is_run(seen.responses.back())) {
        different.insert("not a replay");
    }
    if (!different.empty()) {
        return {Verdict::replay_differs, different};
    }
    return {written.empty() ? Verdict::wrote_nothing : Verdict::is_protected, {}};
}

}  // namespace verify
