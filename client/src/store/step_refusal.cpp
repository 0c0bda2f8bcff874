// Writes each member of a Problem as JSON, and reads it back.
#include "step_refusal.hpp"

#include <nlohmann/json.hpp>

#include "base/json_scanner.hpp"
#include "queries.hpp"
#include "result.hpp"

namespace idempotency {

NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Problem::Invalid, pointer, code, detail)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Problem, status, code, detail, errors, members, json_members, type)

namespace store {
namespace {

constexpr std::string_view refusal_member = "idempotency_refusal";

}  // namespace

std::string result_of_refusal(const Problem& problem) {
    nlohmann::json refusal = problem;
    refusal["headers"] = nlohmann::json::parse(headers_of({problem.status, problem.headers, {}}));
    return nlohmann::json{{refusal_member, refusal}}.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

bool is_refusal(std::string_view result) { return member_of(result, refusal_member).has_value(); }

std::optional<Problem> refusal_in(std::string_view result) {
    return member_of(result, refusal_member).transform([](std::string_view text) {
        const auto refusal = nlohmann::json::parse(text);
        auto problem = refusal.get<Problem>();
        for (const auto& [name, value] : headers_in(refusal.at("headers").dump())) {
            problem.headers.add(name, value);
        }
        return problem;
    });
}

}  // namespace store
}  // namespace idempotency
