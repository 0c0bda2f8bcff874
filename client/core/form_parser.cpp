// The parsers of URL-encoded forms (WHATWG URL, section 5.1) and of uploads (RFC 7578).
#include "core/form_parser.hpp"

#include <algorithm>
#include <charconv>
#include <cstring>
#include <utility>

#include "core/text.hpp"

namespace idempotency {
namespace {

constexpr std::string_view crlf = "\r\n";

/// Returns the text before the first separator, and leaves the text after it. Without a separator it takes all.
std::string_view take_until(std::string_view& text, std::string_view separator) {
    const std::size_t found = find_linearly(text, separator);
    const std::string_view taken = text.substr(0, found);
    text.remove_prefix(found == std::string_view::npos ? text.size() : found + separator.size());
    return taken;
}

std::string_view without_blanks_around(std::string_view text) {
    text.remove_prefix(std::min(text.find_first_not_of(" \t"), text.size()));
    return text.substr(0, text.find_last_not_of(" \t") + 1);
}

std::string lower_case_token(std::string_view text) {
    std::string token(without_blanks_around(text));
    for (char& c : token) {
        c = c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
    }
    return token;
}

std::string form_decoded(std::string_view text) {
    std::string with_spaces(text);
    std::ranges::replace(with_spaces, '+', ' ');
    return percent_decoded(with_spaces);
}

/// Takes the value of a parameter, and the semicolon after it.
/// @return nothing if its quotes do not close
std::optional<std::string> take_parameter_value(std::string_view& text) {
    text = without_blanks_around(text);
    if (!text.starts_with('"')) {
        return std::string(without_blanks_around(take_until(text, ";")));
    }
    std::string value;
    for (text.remove_prefix(1); !text.starts_with('"'); text.remove_prefix(1)) {
        if (text.empty()) {
            return std::nullopt;
        }
        // Other backslashes stay, because browsers send them without an escape.
        if (text.starts_with("\\\"") || text.starts_with("\\\\")) {
            text.remove_prefix(1);
        }
        value += text.front();
    }
    take_until(text, ";");
    return value;
}

std::optional<std::string> file_name_in(std::string_view disposition) {
    const std::optional<std::string> extended = header_parameter(disposition, "filename*");
    if (!extended) {
        return header_parameter(disposition, "filename");
    }
    // It follows a charset and a language: UTF-8''caf%C3%A9.txt
    const std::size_t first_quote = extended->find('\'');
    return percent_decoded(std::string_view(*extended).substr(extended->find('\'', first_quote + 1) + 1));
}

/// @param text all between two delimiters
std::optional<FormPart> parse_form_part(std::string_view text) {
    if (!text.contains("\r\n\r\n")) {
        return std::nullopt;
    }
    std::string_view head = take_until(text, "\r\n\r\n");
    if (!without_blanks_around(take_until(head, crlf)).empty()) {  // the rest of the delimiter's line
        return std::nullopt;
    }
    while (!head.empty()) {
        std::string_view header = take_until(head, crlf);
        if (lower_case_token(take_until(header, ":")) == "content-disposition") {
            std::optional<std::string> name = header_parameter(header, "name");
            if (!name) {
                return std::nullopt;
            }
            return FormPart{.name = std::move(*name), .file_name = file_name_in(header), .content = std::string(text)};
        }
    }
    return std::nullopt;
}

}  // namespace

std::string percent_decoded(std::string_view text) {
    std::string bytes;
    while (!text.empty()) {
        unsigned char byte = 0;
        const bool is_escape = text.front() == '%' && text.size() >= 3 &&
                               std::from_chars(text.data() + 1, text.data() + 3, byte, 16).ptr == text.data() + 3;
        bytes += is_escape ? static_cast<char>(byte) : text.front();
        text.remove_prefix(is_escape ? 3 : 1);
    }
    return bytes;
}

std::string media_type_of(std::string_view header_value) { return lower_case_token(take_until(header_value, ";")); }

std::optional<std::string> header_parameter(std::string_view header_value, std::string_view name) {
    std::string_view rest = header_value;
    take_until(rest, ";");
    for (std::size_t end = 0; (end = rest.find_first_of("=;")) != std::string_view::npos;) {
        const bool has_value = rest[end] == '=';
        const bool is_wanted = lower_case_token(rest.substr(0, end)) == name;
        rest.remove_prefix(end + 1);
        if (!has_value) {
            continue;
        }
        std::optional<std::string> value = take_parameter_value(rest);
        if (is_wanted) {
            return value;
        }
    }
    return std::nullopt;
}

std::vector<FormPart> parse_urlencoded(std::string_view body) {
    std::vector<FormPart> parts;
    while (std::optional<FormPart> field = take_urlencoded_field(body)) {
        parts.push_back(std::move(*field));
    }
    return parts;
}

std::optional<FormPart> take_urlencoded_field(std::string_view& body) {
    while (!body.empty()) {
        std::string_view pair = take_until(body, "&");
        if (!pair.empty()) {
            const std::string_view name = take_until(pair, "=");
            return FormPart{.name = form_decoded(name), .file_name = std::nullopt, .content = form_decoded(pair)};
        }
    }
    return std::nullopt;
}

std::optional<std::vector<FormPart>> parse_multipart(std::string_view body, std::string_view boundary) {
    const std::string delimiter = "\r\n--" + std::string(boundary);
    const std::string_view first_line = std::string_view(delimiter).substr(crlf.size());
    take_until(body, body.starts_with(first_line) ? first_line : delimiter);
    std::vector<FormPart> parts;
    // Without a closing delimiter the body runs out, and an empty text is not a part.
    while (!body.starts_with("--")) {
        std::optional<FormPart> part = parse_form_part(take_until(body, delimiter));
        if (!part) {
            return std::nullopt;
        }
        parts.push_back(std::move(*part));
    }
    return parts;
}

}  // namespace idempotency
