// Idempotency keys: the header's value, and keys that are made from other values.
#include "idempotency/core/key.hpp"

#include <algorithm>
#include <array>
#include <string>

#include "core/key_parameters.hpp"
#include "core/sha256.hpp"

namespace idempotency {
namespace {

constexpr std::size_t text_size_max = 255;

std::string_view trimmed(std::string_view value) noexcept {
    constexpr std::string_view white_space = " \t";
    const std::size_t first = value.find_first_not_of(white_space);
    return first == std::string_view::npos ? std::string_view()
                                           : value.substr(first, value.find_last_not_of(white_space) - first + 1);
}

bool is_visible(char c) noexcept { return c > 0x20 && c < 0x7F; }

/// The characters of a quoted string (RFC 9651 section 3.3.3).
std::optional<std::string> unquoted(std::string_view value) {
    std::string text;
    for (std::size_t i = 1; i < value.size(); ++i) {
        if (value[i] == '"') {
            const std::string_view rest = value.substr(i + 1);
            return rest.size() <= text_size_max && are_key_parameters(rest) ? std::optional(text) : std::nullopt;
        }
        if (value[i] == '\\') {
            ++i;
            if (i == value.size() || (value[i] != '"' && value[i] != '\\')) {
                return std::nullopt;
            }
        } else if (value[i] != ' ' && !is_visible(value[i])) {
            return std::nullopt;
        }
        text += value[i];
    }
    return std::nullopt;
}

/// The value itself, if it is not quoted. A comma separates two keys.
std::optional<std::string> bare(std::string_view value) {
    const bool is_one_key = std::ranges::all_of(value, [](char c) { return is_visible(c) && c != '"' && c != ','; });
    return is_one_key ? std::optional(std::string(value)) : std::nullopt;
}

}  // namespace

Uuid Uuid::of(std::string_view kind, std::string_view id) {
    const std::string_view parts[] = {kind, id};
    return derived_key(parts);
}

std::optional<Uuid> parse_key(std::string_view value, KeyFormat format) {
    if (value.size() > key_header_size_max) {
        return std::nullopt;
    }
    value = trimmed(value);
    const bool is_quoted = value.starts_with('"');
    const std::optional<std::string> text = is_quoted ? unquoted(value) : bare(value);
    if (!text || text->empty() || text->size() > text_size_max) {
        return std::nullopt;
    }
    const std::optional<Uuid> uuid = Uuid::parse(*text);
    if (uuid && (format != KeyFormat::uuidv7 || (uuid->version() == 7 && uuid->is_rfc9562())) && *uuid != Uuid{}) {
        return uuid;
    }
    // Some browsers send such a key with each form by themselves.
    const bool is_of_browser =
        is_quoted && text->size() <= 20 && text->find_first_not_of("0123456789") == std::string::npos;
    if (format != KeyFormat::text && !is_of_browser) {
        return std::nullopt;
    }
    const std::string_view parts[] = {*text};
    return derived_key(parts);
}

Uuid derived_key(std::span<const std::string_view> parts) {
    std::string joined;
    for (const std::string_view part : parts) {
        joined += std::to_string(part.size());
        joined += ':';
        joined += part;
    }
    const auto hash = sha256_of({joined});
    Uuid key;
    std::copy_n(hash.begin(), key.bytes.size(), key.bytes.begin());
    key.bytes[6] = static_cast<std::uint8_t>((key.bytes[6] & 0x0F) | 0x80);  // version 8 (RFC 9562 section 5.8)
    key.bytes[8] = static_cast<std::uint8_t>((key.bytes[8] & 0x3F) | 0x80);
    return key;
}

}  // namespace idempotency
