// What the text of a statement tells about its effect.
// Used by the driver for Drogon. It is not part of the interface.
#pragma once

#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"

namespace idempotency::on_drogon {

enum class Effect {
    none,     ///< the statement only sets or shows something
    visible,  ///< any transaction can run the statement, and knows afterwards whether it has written
    unknown,
};

[[nodiscard]] IDEMPOTENCY_EXPORT Effect effect_of(const std::string& sql);

/// Whether the SQL may call this function: its whole name stands before a parenthesis or a comment. Strings are
/// searched too, because DO runs them.
/// @param sql, function in lower case
[[nodiscard]] IDEMPOTENCY_EXPORT bool calls(std::string_view sql, std::string_view function);

[[nodiscard]] IDEMPOTENCY_EXPORT std::string lower_case_of(std::string text);

}  // namespace idempotency::on_drogon
