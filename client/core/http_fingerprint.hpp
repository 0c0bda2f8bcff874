// The fingerprint of a whole HTTP request: with its query, its form or upload, and ignored fields
// (docs/formats.md).
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "idempotency/core/fingerprint.hpp"
#include "core/form_parser.hpp"
#include "core/ignored_fields.hpp"

namespace idempotency {

/// The text that stands for the body of a request in its fingerprint.
struct CoveredBody {
    enum class Kind : std::uint8_t {
        json,              ///< canonical JSON
        form,              ///< the lines of a form
        without_boundary,  ///< the bytes of another multipart body, without its boundary
        bytes,             ///< the body as it is, also an empty one
    };
    Kind kind = Kind::bytes;
    std::string text;
    std::optional<std::string> exact{};  ///< if JSON has long numbers: the text with all their digits
};

/// @param content_type the value of the header, empty if there is none
/// @param body         the whole body
/// @throws std::bad_alloc
[[nodiscard]] CoveredBody cover_body(std::string_view content_type, std::string_view body,
                                     const IgnoredFields& ignored = {});

/// What the fingerprint covers of a form, for an HTTP server that hands over only its parts.
/// @param parts the values of each name in the order in which they were sent
/// @throws std::bad_alloc
[[nodiscard]] CoveredBody cover_form(std::span<const FormPart> parts, const IgnoredFields& ignored = {});

/// Computes the fingerprint of a request:
///
///     http_fingerprint("POST", "/orders?notify=true", cover_body(content_type, body, ignored))
///
/// @param method in any case
/// @param target the escaped path as it was sent, perhaps with a query
/// @throws std::bad_alloc
[[nodiscard]] Fingerprint http_fingerprint(std::string_view method, std::string_view target, const CoveredBody& body);

/// The fingerprint for a row that is not sealed, which has a marker if the body has a wide number.
/// @param fingerprint the result of http_fingerprint() for this body
[[nodiscard]] Fingerprint marked_if_wide(const Fingerprint& fingerprint, const CoveredBody& body) noexcept;

}  // namespace idempotency
