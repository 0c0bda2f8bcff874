// Stores and replays the cookies that a route lists in its rule replay_cookies. sql/requests/cookies.sql has their
// format.
#pragma once

#include <string>

#include "http/http_response.hpp"
#include "json/json_argument.hpp"

namespace idempotency::cookies {

/// Adds the cookies of a response to the key's row, which this transaction has just completed. Does nothing if the
/// response has no cookies to store, or has a one-time secret.
/// @param headers the headers of the response, as a JSON object
/// @param response the argument `response` of idempotency_close
void store(const char* schema, const Uuid& principal_id, const Uuid& key, const std::string& headers,
           const Members& response);

/// Adds the cookies of the stored response to the headers of a replay, and returns all headers as a JSON object.
/// @param headers the headers of the replay, as a JSON object
[[nodiscard]] std::string add_to(const char* schema, const std::string& headers, const Response& stored);

}  // namespace idempotency::cookies
