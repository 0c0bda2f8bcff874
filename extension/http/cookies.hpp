// The cookies that a route has named for its retries. sql/cookies.sql has their format.
// Used by open, close and own_commits.
#pragma once

#include <string>

#include "http/http_response.hpp"
#include "http/json_argument.hpp"

namespace idempotency::cookies {

/// Adds the cookies of a response to its row, which this transaction has just completed. Does nothing without any,
/// or with a secret.
/// @param headers of the response, as a JSON object
/// @param response the argument of idempotency_close
void store(const char* schema, const Uuid& principal_id, const Uuid& key, const std::string& headers,
           const Members& response);

/// @param headers of a replay, as a JSON object
/// @return the same, with the cookies of the stored response
[[nodiscard]] std::string add_to(const char* schema, const std::string& headers, const Response& stored);

}  // namespace idempotency::cookies
