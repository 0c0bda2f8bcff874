// The value of a header can have any bytes, such as a file name in Latin-1, but PostgreSQL stores text. These functions
// convert between the two without loss, and spell the names of headers.
#pragma once

#include <string>
#include <string_view>

namespace idempotency {

/// The text to store for a header. A value in UTF-8 stays as it is, so every version can replay it. In any other value,
/// the bytes 80 to FF become U+EF80 to U+EFFF, which Unicode leaves to private use.
[[nodiscard]] std::string text_of_header(std::string_view bytes);

/// The reverse of text_of_header.
[[nodiscard]] std::string bytes_of_header(std::string_view text);

/// Makes one character of each byte, which is how a sealed response holds its headers.
[[nodiscard]] std::string utf8_of_latin1(std::string_view bytes);

/// The reverse of utf8_of_latin1. It leaves a character above U+00FF in UTF-8.
[[nodiscard]] std::string latin1_of_utf8(std::string_view text);

[[nodiscard]] std::string lower_case_header_name(std::string_view name);

/// Spells a name in lower case as PostgreSQL does in a plain replay: content-type becomes Content-Type.
[[nodiscard]] std::string capitalized_header_name(std::string_view name);

}  // namespace idempotency
