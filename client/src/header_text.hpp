// The value of a header can have any bytes, such as a file name in Latin-1, but PostgreSQL stores text. These functions
// convert between the two without loss.
#pragma once

#include <string>
#include <string_view>

namespace idempotency {

/// The text to store for a header. A value in UTF-8 stays as it is, so every version can replay it. In any other value,
/// the bytes 80 to FF become U+EF80 to U+EFFF, which Unicode leaves to private use.
[[nodiscard]] std::string text_of_header(std::string_view bytes);

/// The reverse of text_of_header.
[[nodiscard]] std::string bytes_of_header(std::string_view text);

}  // namespace idempotency
