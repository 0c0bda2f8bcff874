// The headers that come from a response's JSON body: Location from its id, and ETag from its version.
#pragma once

#include "idempotency/http.hpp"
#include "idempotency/operation.hpp"

namespace idempotency {

/// Adds the header if the response lacks it. A stored response has it already if its id is a UUID, which is all that
/// the column resource_id can hold. For other ids, the first response and each replay get it here.
void add_location(const Operation& operation, http::Response& response);

/// Gives a success the ETag of its integer "version", unless it has one. PostgreSQL does the same, but only for a plain
/// row, so not for a request without a key or a sealed response.
void add_etag(http::Response& response);

}  // namespace idempotency
