// Finds mistakes in a connection string, because libpq's messages about them can quote the password.
#pragma once

#include <string>

namespace idempotency {

/// Throws the error for a connection that could not be made. Only a string that has failed is judged, so an unusual
/// string that works is never refused.
/// @param reason libpq's message, which the error includes unless it may quote the password
/// @throws Error 08001, which is a detail::UsageError if libpq cannot parse `conninfo`
[[noreturn]] void throw_connection_failure(const std::string& conninfo, const std::string& reason);

}  // namespace idempotency
