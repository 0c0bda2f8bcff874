// Finds the statements in an SQL text, and reads their keywords.
// It is not part of the interface.
#pragma once

#include <string_view>
#include <vector>

#include "idempotency/core/export.hpp"

namespace idempotency::detail {

/// The statements of a text that are not empty, each from its first word to the end of its last word.
/// A semicolon in a comment, in quotes, in parentheses or in BEGIN ATOMIC does not end a statement.
[[nodiscard]] IDEMPOTENCY_EXPORT std::vector<std::string_view> statements_in(std::string_view sql);

/// Removes a keyword from the front of a statement, with the comments before it.
/// @param keyword in upper case
/// @return whether the statement began with the keyword
IDEMPOTENCY_EXPORT bool take_keyword(std::string_view& sql, std::string_view keyword);

/// Whether a statement of the text begins, ends or rolls back a transaction, even if only to a savepoint.
[[nodiscard]] IDEMPOTENCY_EXPORT bool has_transaction_control(std::string_view sql);

}  // namespace idempotency::detail
