// The stored result of a step that has thrown a Problem. docs/formats.md has the format.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "idempotency/problem.hpp"

namespace idempotency::store {

/// The result to store for the step. It lacks the headers that can be credentials.
[[nodiscard]] std::string result_of_refusal(const Problem& problem);

/// Whether a step's result has the member that only result_of_refusal() may write.
[[nodiscard]] bool is_refusal(std::string_view result);

/// @return nothing for the result of a step that has succeeded
[[nodiscard]] std::optional<Problem> refusal_in(std::string_view result);

}  // namespace idempotency::store
