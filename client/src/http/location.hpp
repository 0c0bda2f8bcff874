// The header Location of a 201, from Operation::location and the id in the response's body.
#pragma once

#include "idempotency/http.hpp"
#include "idempotency/operation.hpp"

namespace idempotency {

/// Adds the header if the response lacks it. A stored response has it already if its id is a UUID, which is all that
/// the column resource_id can hold. For other ids, the first response and each replay get it here.
void add_location(const Operation& operation, http::Response& response);

}  // namespace idempotency
