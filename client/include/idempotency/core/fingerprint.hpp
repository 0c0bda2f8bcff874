// The fingerprint of a request: what decides between a replay and a reused key.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "idempotency/core/canonical_json.hpp"
#include "idempotency/core/export.hpp"

namespace idempotency {

/// A SHA-256 value, 32 bytes: the column request_sha256.
using Fingerprint = std::array<std::uint8_t, 32>;

/// Computes fingerprints: SHA-256 over the upper-case method, LF, the escaped path without query, LF, and the
/// canonical body (docs/formats.md). Canonical body: RFC 8785 when the body has a canonical form, the raw bytes
/// otherwise, empty when there is no body. A number with more digits than a double holds counts with all of them.
/// Keeps its buffers; one object a thread.
class IDEMPOTENCY_EXPORT Fingerprinter {
public:
    /// @param method any case, e.g. "POST"
    /// @param path   escaped, as sent, without query, e.g. "/api/v1/orders"
    /// @param body   the whole body; empty when there is none
    /// @return the fingerprint, or nothing when options.cancelled asked to stop
    [[nodiscard]] std::optional<Fingerprint> compute(std::string_view method, std::string_view path,
                                                     std::string_view body, const CanonicalJsonOptions& options = {});

    /// Why the last body had no canonical form, `none` when it had one or was empty.
    [[nodiscard]] CanonicalJsonError body_error() const noexcept { return body_error_; }

private:
    CanonicalJson canonical_json_;
    std::string canonical_body_;
    CanonicalJsonError body_error_ = CanonicalJsonError::none;
};

}  // namespace idempotency
