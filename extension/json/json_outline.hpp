// Scans a JSON text without parsing it, to find out whether it is too large for jsonb, or to get its outermost level.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

namespace idempotency {

/// The size in bytes of the largest JSON text that we convert to jsonb. We need a limit because the conversion takes 40
/// times as much memory as the text. sql/portable/end_request.sql has the same limit.
inline constexpr std::size_t jsonb_ceiling = std::size_t{2} * 1024 * 1024;

/// The index of the quote that ends a JSON string, or an index past the end of the text if there is none.
[[nodiscard]] inline std::size_t end_of_string(std::string_view json, std::size_t opening_quote) {
    std::size_t at = opening_quote + 1;
    while (at < json.size() && json[at] != '"') {
        at += json[at] == '\\' ? 2 : 1;
    }
    return at;
}

/// The absolute value of the integer at the start of a text. The result is capped at jsonb_ceiling + 1.
[[nodiscard]] inline std::size_t magnitude_of(std::string_view text) {
    std::size_t number = 0;
    for (const char c : text.substr(text.starts_with('+') || text.starts_with('-') ? 1 : 0)) {
        if (c < '0' || c > '9') {
            break;
        }
        number = std::min(10 * number + static_cast<std::size_t>(c - '0'), jsonb_ceiling + 1);
    }
    return number;
}

/// The size of a JSON text once its large exponents are written out. jsonb prints 1e5000 with all its zeros, so that
/// number adds 5000 bytes to the size of the text. Exponents below 100 add nothing.
[[nodiscard]] inline std::size_t printed_size_of(std::string_view json) {
    std::size_t size = json.size();
    for (std::size_t at = 0; at < json.size(); ++at) {
        if (json[at] == '"') {
            at = end_of_string(json, at);
        } else if (json[at] == 'e' || json[at] == 'E') {
            const std::size_t zeros = magnitude_of(json.substr(at + 1));
            size += zeros >= 100 ? zeros : 0;
        }
    }
    return size;
}

[[nodiscard]] inline bool is_too_large_for_jsonb(std::string_view json) {
    return json.size() > jsonb_ceiling || printed_size_of(json) > jsonb_ceiling;
}

/// Empties the objects and arrays inside of a JSON object, which gives, for example, {"id": 7, "lines": []}. If the
/// whole text is an array, the result is []. Nothing is validated, so the omitted parts may be invalid JSON.
[[nodiscard]] inline std::string outline_of(std::string_view json) {
    std::string outline;
    std::size_t kept_from = 0;
    const std::size_t first = json.find_first_not_of(" \t\r\n");
    int depth = first != std::string_view::npos && json[first] == '[' ? 1 : 0;
    for (std::size_t at = 0; at < json.size(); ++at) {
        const char c = json[at];
        if (c == '"') {
            at = end_of_string(json, at);
        } else if ((c == '{' || c == '[') && ++depth == 2) {
            outline.append(json.substr(kept_from, at + 1 - kept_from));
            kept_from = json.size();
        } else if ((c == '}' || c == ']') && depth > 0 && --depth == 1) {
            kept_from = at;
        }
    }
    return outline.append(json.substr(kept_from));
}

}  // namespace idempotency
