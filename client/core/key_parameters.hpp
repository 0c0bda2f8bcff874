// The parameters that can follow a quoted key, as in "abc";v=1. We ignore their values, but refuse a wrong syntax.
#pragma once

#include <string_view>

namespace idempotency {

/// Whether a text consists only of parameters (RFC 9651 section 3.1.2). That is true of an empty text.
[[nodiscard]] bool are_key_parameters(std::string_view text) noexcept;

}  // namespace idempotency
