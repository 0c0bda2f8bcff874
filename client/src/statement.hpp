// The SQL of an operation that is one statement.
// Called by keyed_request.cpp and by the stage.
#pragma once

#include <string>
#include <string_view>

#include "idempotency/error.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// The statement with the table `request` in front of it and a table `response` behind it, which has one row. That row is NULL if the
/// statement returned none.
/// @param statement text of the application, never of a request
/// @param then      a SELECT that reads from response
[[nodiscard]] std::string with_request(std::string_view statement, std::string_view then);

/// Whether a query of an exchange comes from with_request, and so contains text of the application.
[[nodiscard]] bool is_made_with_request(std::string_view sql);

/// Whether the statement failed because it could not read a value of the request. If it read the value in a table, that is a fault of
/// the application.
[[nodiscard]] bool is_about(const http::Request& request, const Error& error);

}  // namespace idempotency
