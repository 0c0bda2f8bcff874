// What the text of a statement tells about its effect.
// Used by the driver for Drogon. It is not part of the interface.
#pragma once

#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"

namespace idempotency::on_drogon {

enum class Effect {
    none,     ///< the statement only sets or shows something
    visible,  ///< its transaction knows whether it has written, and any transaction can run it
    unknown,
};

[[nodiscard]] IDEMPOTENCY_EXPORT Effect effect_of(const std::string& sql);

/// Whether the whole name of a function stands before a parenthesis or a comment. It looks into strings too, since DO runs them.
/// @param sql, function in lower case
[[nodiscard]] IDEMPOTENCY_EXPORT bool calls(std::string_view sql, std::string_view function);

[[nodiscard]] IDEMPOTENCY_EXPORT std::string lower_case_of(std::string text);

}  // namespace idempotency::on_drogon
