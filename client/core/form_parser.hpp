// Takes URL-encoded forms and uploads apart (docs/formats.md).
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace idempotency {

/// A field or a file of a form, as decoded bytes.
struct FormPart {
    std::string name;
    std::optional<std::string> file_name;  ///< empty for a file input that was left empty, and nothing for a field
    std::string content;
};

/// Decodes each %XX, and leaves any other percent sign as it is.
[[nodiscard]] std::string percent_decoded(std::string_view text);

/// A header value such as `multipart/form-data; boundary=x`, in lower case and without its parameters.
[[nodiscard]] std::string media_type_of(std::string_view header_value);

/// The first parameter with that name in a value of Content-Type or Content-Disposition, without its quotes.
/// @param name in lower case
[[nodiscard]] std::optional<std::string> header_parameter(std::string_view header_value, std::string_view name);

/// Reads `application/x-www-form-urlencoded`. This cannot fail, because any sequence of bytes is a valid form.
[[nodiscard]] std::vector<FormPart> parse_urlencoded(std::string_view body);

/// Removes the first field from a URL-encoded form, for a caller that need not hold all fields at once.
/// @return nothing if no field is left
[[nodiscard]] std::optional<FormPart> take_urlencoded_field(std::string_view& body);

/// Reads `multipart/form-data`.
/// @return nothing if the body is not well-formed
[[nodiscard]] std::optional<std::vector<FormPart>> parse_multipart(std::string_view body, std::string_view boundary);

}  // namespace idempotency
