// Wraps the SQL of Operation::statement, which an operation can have in place of a handler, and interprets its errors.
// Called by keyed_request.cpp and by the stage.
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

/// Whether a query of an exchange comes from with_request, and so contains text of the application.
[[nodiscard]] bool is_made_with_request(std::string_view sql);

/// Whether the statement failed because it could not read a value from the request. A bad value that comes from a table
/// is the application's fault instead.
[[nodiscard]] bool is_about(const http::Request& request, const Error& error);

}  // namespace idempotency
