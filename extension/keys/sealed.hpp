// Recognizes what a library has sealed with a secret that the server never sees. docs/formats.md has the format.
#pragma once

#include <string_view>

namespace idempotency::sealed {

/// Whether a body is sealed, or a fingerprint is keyed. The marker is not UTF-8, so no text begins with it.
[[nodiscard]] constexpr bool has_marker(std::string_view bytes) noexcept { return bytes.starts_with("\xffIKS"); }

/// The marker and the four bytes after it, which identify the secret of a fingerprint. Empty for a plain hash.
/// Fingerprints with different labels always differ, so they cannot tell a retry from another request.
[[nodiscard]] constexpr std::string_view label_of(std::string_view fingerprint) noexcept {
    return fingerprint.substr(0, has_marker(fingerprint) ? 8 : 0);
}

}  // namespace idempotency::sealed
