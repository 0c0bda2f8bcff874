// Wraps the SQL of Operation::statement, which an operation can have in place of a handler, and interprets its errors.
#pragma once

#include <string>
#include <string_view>

#include "idempotency/error.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// Builds one query around the application's statement, with two common table expressions:
/// - `request`, which the statement can read, has the body, principal_id and path from $1 to $3.
/// - `response` has one row with the statement's status, body and one_time_secret. They are NULL if the statement
///   returned no row.
/// @param statement is pasted into the query, so it must be trusted SQL and never come from a request
/// @param then      a SELECT that reads from response
[[nodiscard]] std::string with_request(std::string_view statement, std::string_view then);

/// Whether with_request() has built this SQL, which then contains the application's Operation::statement.
[[nodiscard]] bool is_made_with_request(std::string_view sql);

/// Whether the error is the client's fault, because the statement could not read a value from the request. It is false
/// for a bad value that comes from a table.
[[nodiscard]] bool is_about(const http::Request& request, const Error& error);

}  // namespace idempotency
