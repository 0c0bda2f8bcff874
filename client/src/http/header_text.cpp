// Converts between the bytes of a header and the text that PostgreSQL stores.
#include "header_text.hpp"

#include "response_checks.hpp"

namespace idempotency {
namespace {

// We store the bytes 80 to FF as the characters U+EF80 to U+EFFF. In UTF-8, such a character has three bytes: one of
// these two prefixes, and then a byte that carries the six lowest bits of the original byte.
constexpr std::string_view below_c0 = "\xEE\xBE";
constexpr std::string_view from_c0 = "\xEE\xBF";

bool looks_escaped(std::string_view bytes) { return bytes.contains(below_c0) || bytes.contains(from_c0); }

}  // namespace

std::string text_of_header(std::string_view bytes) {
    if (is_text(bytes) && !looks_escaped(bytes)) {
        return std::string(bytes);
    }
    std::string text;
    for (const char c : bytes) {
        const auto byte = static_cast<unsigned char>(c);
        if (byte < 0x80) {
            text += c;
        } else {
            text += byte < 0xC0 ? below_c0 : from_c0;
            text += static_cast<char>(byte & ~0x40);
        }
    }
    return text;
}

std::string bytes_of_header(std::string_view text) {
    std::string bytes;
    while (!text.empty()) {
        if (text.size() >= 3 && looks_escaped(text.substr(0, 2))) {
            bytes += static_cast<char>(text.starts_with(from_c0) ? text[2] | 0x40 : text[2]);
            text.remove_prefix(3);
        } else {
            bytes += text.front();
            text.remove_prefix(1);
        }
    }
    return bytes;
}

std::string utf8_of_latin1(std::string_view bytes) {
    std::string text;
    for (const char c : bytes) {
        const auto byte = static_cast<unsigned char>(c);
        if (byte < 0x80) {
            text += c;
        } else {
            text += byte < 0xC0 ? '\xC2' : '\xC3';
            text += static_cast<char>(byte & ~0x40);
        }
    }
    return text;
}

std::string latin1_of_utf8(std::string_view text) {
    std::string bytes;
    while (!text.empty()) {
        if (text.size() >= 2 && (text[0] == '\xC2' || text[0] == '\xC3')) {
            bytes += static_cast<char>(text[0] == '\xC3' ? text[1] | 0x40 : text[1]);
            text.remove_prefix(2);
        } else {
            bytes += text.front();
            text.remove_prefix(1);
        }
    }
    return bytes;
}

std::string lower_case_header_name(std::string_view name) {
    std::string lower;
    for (const char c : name) {
        lower += c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
    }
    return lower;
}

std::string capitalized_header_name(std::string_view name) {
    std::string capitalized;
    for (const char c : name) {
        const bool begins_word = capitalized.empty() || capitalized.back() == '-';
        capitalized += begins_word && c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c;
    }
    return capitalized == "Etag" ? "ETag" : capitalized;
}

}  // namespace idempotency
