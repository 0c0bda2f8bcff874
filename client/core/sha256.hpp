// SHA-256 for everything in the library and the extension.
#pragma once

#include <array>
#include <cstdint>
#include <initializer_list>
#include <string_view>

namespace idempotency {

/// Hashes the pieces as if they were one text. It also works during exit(), after OpenSSL has been torn down.
[[nodiscard]] std::array<std::uint8_t, 32> sha256_of(std::initializer_list<std::string_view> pieces) noexcept;

}  // namespace idempotency
