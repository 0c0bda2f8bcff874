// The fingerprint of a request, on OpenSSL's SHA-256.
#include "idempotency/core/fingerprint.hpp"

#include "core/long_numbers.hpp"
#include "core/sha256.hpp"

namespace idempotency {

std::optional<Fingerprint> Fingerprinter::compute(std::string_view method, std::string_view path, std::string_view body,
                                                  const CanonicalJsonOptions& options) {
    body_error_ = body.empty() ? CanonicalJsonError::none : canonical_json_.write(body, canonical_body_, options);
    if (body_error_ == CanonicalJsonError::cancelled) {
        return std::nullopt;
    }
    std::string upper_method(method);
    for (char& c : upper_method) {
        c = c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c;
    }
    const bool is_raw = body.empty() || body_error_ != CanonicalJsonError::none;
    const auto hash_of = [&](std::string_view covered) { return sha256_of({upper_method, "\n", path, "\n", covered}); };
    const Fingerprint hash = hash_of(is_raw ? body : canonical_body_);
    const std::optional<std::string> quoted = is_raw ? std::nullopt : long_numbers::quote(body);
    if (!quoted) {
        return !is_raw && long_numbers::has_wide(canonical_body_) ? long_numbers::join(hash, hash) : hash;
    }
    if (canonical_json_.write(*quoted, canonical_body_, options) == CanonicalJsonError::cancelled) {
        return std::nullopt;
    }
    return long_numbers::join(hash, hash_of(canonical_body_));
}

}  // namespace idempotency
