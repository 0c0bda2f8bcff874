// Reads one member of a response's JSON body, without building the document in memory.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace idempotency {

/// Returns the first member `name` of the outermost object, if that member is a string. The text after the member is
/// not read, so it need not be valid.
[[nodiscard]] std::optional<std::string> text_member_of(std::string_view json, std::string_view name);

/// Like text_member_of(), but also returns the digits of an integer of up to 64 bits.
[[nodiscard]] std::optional<std::string> text_or_integer_member_of(std::string_view json, std::string_view name);

}  // namespace idempotency
