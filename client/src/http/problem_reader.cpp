// Sorts the members of a problem document into the fields of a Problem.
#include "problem_reader.hpp"

#include <nlohmann/json.hpp>
#include <string>
#include <utility>

namespace idempotency {

Problem problem_in(http::Response response) {
    response.headers.remove("Correlation-Id");
    response.headers.remove("Idempotent-Replay");
    const auto document = nlohmann::json::parse(response.body);
    Problem problem{.status = response.status, .code = {}, .detail = {}, .headers = std::move(response.headers)};
    const auto usual = nlohmann::json::parse(problem.to_response("").body);
    for (const auto& [name, value] : document.items()) {
        if (name == "correlation_id" || (usual.contains(name) && usual.at(name) == value)) {
            continue;
        }
        if (!value.is_string()) {
            problem.json_members.emplace(name, value.dump());
        } else if (name == "code") {
            problem.code = value;
        } else if (name == "detail") {
            problem.detail = value;
        } else if (name == "type") {
            problem.type = value;
        } else {
            problem.members.emplace(name, value);
        }
    }
    return problem;
}

}  // namespace idempotency
