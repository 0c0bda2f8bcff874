// Turns a problem document back into a Problem.
#pragma once

#include "idempotency/http.hpp"
#include "idempotency/problem.hpp"

namespace idempotency {

/// The reverse of Problem::to_response. It leaves out what belongs to one request, such as the correlation id.
/// Problem::errors comes back among the json_members, which gives the same document.
[[nodiscard]] Problem problem_in(http::Response response);

}  // namespace idempotency
