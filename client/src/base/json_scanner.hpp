// Checks a JSON text, or reads one of its members, without building the document in memory.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace idempotency {

/// Whether the text is JSON in UTF-8 (RFC 8259). That includes a number beyond a double, and half of a surrogate pair.
[[nodiscard]] bool is_json(std::string_view json);

/// Returns the value of the first member `name` of the outermost object, as it is written in `json`. The text after the
/// member is not read, so it need not be valid.
[[nodiscard]] std::optional<std::string_view> member_of(std::string_view json, std::string_view name);

/// Like member_of(), but only for a string, which it returns without quotes and escapes.
[[nodiscard]] std::optional<std::string> text_member_of(std::string_view json, std::string_view name);

/// Like text_member_of(), but also returns the digits of an integer of up to 64 bits.
[[nodiscard]] std::optional<std::string> text_or_integer_member_of(std::string_view json, std::string_view name);

}  // namespace idempotency
