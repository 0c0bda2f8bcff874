// What the text of a statement tells about its effect.
// It is not part of the interface.
#pragma once

#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"

namespace idempotency::on_drogon {

enum class Effect {
    none,  ///< the statement only sets or shows something
    /// We can safely wrap the statement in a transaction, and then ask PostgreSQL whether the statement has written.
    visible,
    unknown,
};

[[nodiscard]] IDEMPOTENCY_EXPORT Effect effect_of(const std::string& sql);

/// Whether `sql` may call the SQL function named `function`. It may if the whole name is followed by a parenthesis, or
/// by a comment, which could hide the parenthesis. String literals are searched too, because DO runs them as code.
/// @param sql must be in lower case
/// @param function must be in lower case
[[nodiscard]] IDEMPOTENCY_EXPORT bool calls(std::string_view sql, std::string_view function);

[[nodiscard]] IDEMPOTENCY_EXPORT std::string lower_case_of(std::string text);

}  // namespace idempotency::on_drogon
