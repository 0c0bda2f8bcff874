// Writes bytes and hashes as hexadecimal digits.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

namespace idempotency {

/// Two lower-case digits for each byte.
[[nodiscard]] std::string to_hex(std::span<const std::uint8_t> bytes);

/// The 64 digits of the SHA-256 of `bytes`.
[[nodiscard]] std::string sha256_in_hex(std::string_view bytes);

}  // namespace idempotency
