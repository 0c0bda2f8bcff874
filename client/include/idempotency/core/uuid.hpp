// UUIDs.
#pragma once

#include <array>
#include <compare>
#include <concepts>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"

namespace idempotency {

/// A UUID (RFC 9562) as its 16 bytes in network order.
struct IDEMPOTENCY_EXPORT Uuid {
    std::array<std::uint8_t, 16> bytes{};  ///< as they are sent, the most significant first

    /// Reads the text form `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx`, hexadecimal digits in any case.
    /// Braces, a `urn:uuid:` prefix, missing hyphens and surrounding white space are refused.
    /// @return the value, or nothing when `text` has another form. Never throws.
    [[nodiscard]] static std::optional<Uuid> parse(std::string_view text) noexcept;

    /// Makes a new UUID of version 7, as a key has to be by default: the present millisecond, and 74 random bits. So
    /// those of one millisecond have no order.
    /// @throws std::runtime_error if the system has no random numbers
    [[nodiscard]] static Uuid v7();

    /// The UUID of something that has another id: Uuid::of("user", 4711). The same values always give the same UUID, in SQL
    /// idempotency_key('user', '4711').
    /// @throws std::bad_alloc
    [[nodiscard]] static Uuid of(std::string_view kind, std::string_view id);
    template <std::integral Id>
    [[nodiscard]] static Uuid of(std::string_view kind, Id id) {
        return of(kind, std::string_view(std::to_string(id)));
    }

    /// The text form in lower case, 36 characters (RFC 9562 section 4).
    [[nodiscard]] std::string to_string() const;

    /// The version field, 0 to 15; 7 for a time-ordered UUID (RFC 9562 section 5.7).
    [[nodiscard]] int version() const noexcept { return bytes[6] >> 4; }

    /// Milliseconds since 1970 in the first 48 bits; meaningful for version 7 (RFC 9562 section 5.7).
    [[nodiscard]] std::int64_t unix_milliseconds() const noexcept;

    /// The variant of RFC 9562 section 4.1 (binary 10), the only one with a version.
    [[nodiscard]] bool is_rfc9562() const noexcept { return (bytes[8] & 0xC0) == 0x80; }

    friend auto operator<=>(const Uuid&, const Uuid&) = default;
};

}  // namespace idempotency
