// Hexadecimal digits, and SHA-256 in that form.
#include "core/hex.hpp"

#include "core/sha256.hpp"

namespace idempotency {

std::string to_hex(std::span<const std::uint8_t> bytes) {
    constexpr std::string_view digits = "0123456789abcdef";
    std::string text;
    text.reserve(2 * bytes.size());
    for (const std::uint8_t byte : bytes) {
        text += digits[byte >> 4];
        text += digits[byte & 0x0F];
    }
    return text;
}

std::string sha256_in_hex(std::string_view bytes) { return to_hex(sha256_of({bytes})); }

}  // namespace idempotency
