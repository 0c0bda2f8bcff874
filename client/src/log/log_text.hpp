// The reason of a failure as text for a log.
#pragma once

#include <exception>
#include <string>

#include "idempotency/error.hpp"

namespace idempotency {

/// Returns the log text for a database error: its SQLSTATE, the name of that SQLSTATE, and any advice on fixing it.
/// PostgreSQL's message is left out by default, because it can quote values of the request, such as a card number.
/// @param with_message includes PostgreSQL's message
[[nodiscard]] std::string log_text(const Error& error, bool with_message);

/// Returns the log text for a database error as log_text() does, but without the advice on how to fix the error.
[[nodiscard]] std::string reason_of(const Error& error, bool with_message);

/// Says which grant a role lacks.
/// @param role is quoted as an identifier, and so is the schema
[[nodiscard]] std::string missing_grant(const std::string& role, const std::string& schema, const std::string& reason);

/// Returns the log text for an exception that is not a database error. The text is the name of the exception's type. It
/// leaves out the message by default, because that can reveal the request: a JSON library, for example, quotes the text
/// that it could not parse.
/// @param with_message logs what() instead
[[nodiscard]] std::string log_text(const std::exception& error, bool with_message);

/// Returns the log text for an exception of any type, even one that is not a std::exception.
[[nodiscard]] std::string log_text(const std::exception_ptr& exception, bool with_message);

}  // namespace idempotency
