// Reads connection strings. We find their mistakes ourselves, because libpq's messages can quote the password.
#pragma once

#include <libpq-fe.h>

#include <string>
#include <string_view>

namespace idempotency {

/// Whether the connection string, the environment or a service file has given this parameter of libpq a value.
[[nodiscard]] bool has_connection_parameter(PGconn* connection, std::string_view keyword);

/// Throws the error for a connection that could not be made. Only a string that has failed is judged, so an unusual
/// string that works is never refused.
/// @param reason libpq's message, which the error includes unless it may quote the password
/// @throws Error 08001, which is a detail::UsageError if libpq cannot parse `conninfo`
[[noreturn]] void throw_connection_failure(const std::string& conninfo, const std::string& reason);

}  // namespace idempotency
