// Finds the long numbers of a JSON text, and builds and compares the fingerprints that cover them.
#include "core/long_numbers.hpp"

#include <algorithm>
#include <array>

#include "core/canonical_number.hpp"
#include "core/json_bytes.hpp"

namespace idempotency::long_numbers {
namespace {

constexpr std::size_t rounded_size = 16;
constexpr std::string_view marker = "\xffIKN";

/// Whether more than 15 digits and points stand in a row. Most documents have none, and this search skips most bytes.
bool has_long_mantissa(std::string_view document) noexcept {
    const auto is_in_mantissa = [](char c, bool) { return json_bytes::is_digit(c) || c == '.'; };
    return !std::ranges::search_n(document, canonical_number::safe_digits + 1, true, is_in_mantissa).empty();
}

/// @param token of canonical JSON, which has a positive exponent only from 1e21 on
bool is_wide(std::string_view token) noexcept {
    token.remove_prefix(token.starts_with('-') ? 1 : 0);
    const std::size_t digits = std::min(token.find_first_not_of("0123456789"), token.size());
    return digits > 16 || (digits == 16 && token.starts_with('9')) || (digits > 0 && token.contains("e+"));
}

/// Without a sign, a point, an exponent, or zeros at either end.
std::string significant_digits(std::string_view number) {
    std::string digits(number.substr(0, number.find_first_of("eE")));
    std::erase(digits, '.');
    digits.erase(0, digits.find_first_not_of("-0"));
    return digits.erase(digits.find_last_not_of('0') + 1);
}

/// The significant digits of a long number, and nothing for any other.
std::optional<std::string> digits_if_long(std::string_view number) {
    if (std::ssize(number) <= canonical_number::safe_digits) {
        return std::nullopt;
    }
    std::string digits = significant_digits(number);
    std::array<char, canonical_number::max_size> rounded{};
    char* end = rounded.data();
    const bool is_long = std::ssize(digits) > canonical_number::safe_digits &&
                         canonical_number::write(number, end) == CanonicalJsonError::none &&
                         digits != significant_digits({rounded.data(), end});
    return is_long ? std::optional(std::move(digits)) : std::nullopt;
}

/// The position behind the string, the number or the single character that begins at `begin`.
std::size_t end_of_token(std::string_view document, std::size_t begin) noexcept {
    std::size_t end = begin + 1;
    if (document[begin] == '"') {
        while (document[end] != '"') {
            end += document[end] == '\\' ? 2 : 1;
        }
        return end + 1;
    }
    if (document[begin] == '-' || json_bytes::is_digit(document[begin])) {
        return std::min(document.find_first_not_of("0123456789.eE+-", end), document.size());
    }
    return end;
}

bool has_marker(std::string_view fingerprint) noexcept {
    return fingerprint.size() > rounded_size && fingerprint.substr(rounded_size).starts_with(marker);
}

}  // namespace

std::optional<std::string> quote(std::string_view document) {
    if (!has_long_mantissa(document)) {
        return std::nullopt;
    }
    std::string quoted;
    std::size_t copied = 0;
    for (std::size_t begin = 0, end = 0; begin < document.size(); begin = end) {
        end = end_of_token(document, begin);
        if (document[begin] == '"') {
            continue;
        }
        if (const std::optional<std::string> digits = digits_if_long(document.substr(begin, end - begin))) {
            quoted.append(document.substr(copied, begin - copied)).append("\"").append(*digits).append("\"");
            copied = end;
        }
    }
    if (quoted.empty()) {
        return std::nullopt;
    }
    quoted.append(document.substr(copied));
    return quoted;
}

bool has_wide(std::string_view canonical) noexcept {
    if (!canonical.contains("e+") && !has_long_mantissa(canonical)) {
        return false;
    }
    for (std::size_t begin = 0, end = 0; begin < canonical.size(); begin = end) {
        end = end_of_token(canonical, begin);
        if (is_wide(canonical.substr(begin, end - begin))) {
            return true;
        }
    }
    return false;
}

Fingerprint join(const Fingerprint& rounded, const Fingerprint& exact) noexcept {
    Fingerprint joined = exact;
    std::ranges::copy(marker, std::copy_n(rounded.begin(), rounded_size, joined.begin()));
    return joined;
}

bool is_same_request(std::string_view stored, std::string_view given) noexcept {
    if (has_marker(stored) == has_marker(given)) {
        return stored == given;
    }
    return stored.starts_with(given.substr(0, rounded_size)) &&
           (has_marker(given) || given.ends_with(stored.substr(rounded_size + marker.size())));
}

}  // namespace idempotency::long_numbers
