// Idempotency keys: reading the header, and making a key from other values.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string_view>

#include "idempotency/core/export.hpp"
#include "idempotency/core/uuid.hpp"

namespace idempotency {

/// Which values the header Idempotency-Key may have: the setting idempotency.key_format.
enum class KeyFormat : std::uint8_t {
    uuidv7,  ///< a UUID of version 7, in any case
    uuid,    ///< any UUID but the nil one
    text,  ///< 1 to 255 visible characters, and spaces in quotes; a UUID stays itself, anything else becomes derived_key of it
};

/// The longest value of the header, with its quotes, its parameters and the spaces around it.
inline constexpr std::size_t key_header_size_max = 1024;

/// Reads the value of an Idempotency-Key header, bare or as a quoted string (RFC 9651 section 3.3.3), whose parameters are ignored. Spaces and tabs
/// around it are allowed. A list of two keys, as some servers join two header lines, is refused. A quoted number of up to 20 digits, which some browsers
/// send with each form, is a key in every format.
/// @return the key, or nothing if `value` does not have the format
[[nodiscard]] IDEMPOTENCY_EXPORT std::optional<Uuid> parse_key(std::string_view value,
                                                               KeyFormat format = KeyFormat::uuidv7);

/// A key made from one or more values, such as {"stripe", event_id}: a UUIDv8 with bits of their SHA-256. The same values always give the
/// same key, and {"a", "bc"} another one than {"ab", "c"}.
/// @throws std::bad_alloc also if OpenSSL has no memory
[[nodiscard]] IDEMPOTENCY_EXPORT Uuid derived_key(std::span<const std::string_view> parts);

}  // namespace idempotency
