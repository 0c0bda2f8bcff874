// The verdict on one write.
#include "verdict.hpp"

#include <algorithm>
#include <regex>

namespace verify {
namespace {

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

bool has_retry_written(const Observation& seen) {
    // With own commits, the first run can go on writing after its response.
    return !seen.during_retry.keyed.empty() || (!seen.during_retry.marked.empty() && is_run(seen.retry()));
}

bool has_run_twice(const Observation& seen) {
    if (has_retry_written(seen) && seen.original().result_int() < 500) {  // a retry finishes failed steps
        return true;
    }
    // A retry can end before its key is read, as after a request that has deleted its own token. So it counts only
    // if a write had no key.
    if (!seen.outside().empty()) {
        return std::ranges::count_if(seen.responses, is_run) > 1;
    }
    return std::ranges::count_if(seen.copies(), is_successful_run) > 1;
}

/// The handler has written, and has asked for the retry with a temporary status. That counts a failed login.
bool has_asked_for_retry(const Observation& seen) {
    return seen.during_retry.has_freed_mark && !is_refusal(seen.original()) &&
           std::ranges::count_if(seen.responses, is_successful_run) <= 1;
}

std::set<std::string> differences_of_replays(const Observation& seen, const std::vector<std::string>& ignored_headers) {
    const bool has_written = !seen.written().empty();
    std::set<std::string> different;
    for (const Response& response : seen.responses) {
        // A copy may get a 409 while the first one runs, and a request without an effect may run again.
        const bool must_be_equal = is_replay(response) || (&response == &seen.retry() && has_written);
        if (must_be_equal && !withholds_secret(response) && !was_not_kept(response)) {
            different.merge(differences(seen.original(), response, ignored_headers));
        }
    }
    if (has_written && is_run(seen.retry())) {
        different.insert("not a replay");
    }
    return different;
}

}  // namespace

Finding judge(const Observation& seen, const std::vector<std::string>& ignored_headers) {
    const Tables written = seen.written();
    const Tables outside = seen.outside();
    if (seen.has_own_commits() && !outside.empty()) {
        return {Verdict::not_marked, outside};
    }
    if (!written.empty() && has_asked_for_retry(seen)) {
        return {Verdict::runs_again, written};
    }
    if (!written.empty() && has_run_twice(seen)) {
        return {Verdict::ran_twice, written};
    }
    if (!outside.empty()) {
        return {Verdict::wrote_outside, outside};
    }
    if (is_refusal(seen.original())) {
        return {Verdict::refused, {"status " + std::to_string(seen.original().result_int())}};
    }
    if (const std::set<std::string> different = differences_of_replays(seen, ignored_headers); !different.empty()) {
        return {Verdict::replay_differs, different};
    }
    if (written.empty()) {
        return has_graphql_errors(seen.original()) ? Finding{Verdict::wrote_nothing, {"errors in the body"}}
                                                   : Finding{Verdict::wrote_nothing, {}};
    }
    if (seen.form_key == FormKey::missing_in_browser) {
        return {Verdict::no_form_key, written};
    }
    return seen.has_own_commits() ? Finding{Verdict::is_protected, {"own commits"}}
                                  : Finding{Verdict::is_protected, {}};
}

}  // namespace verify
