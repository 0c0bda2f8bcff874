// The fingerprint of a request, on OpenSSL's SHA-256.
// Called by the extension, the client library and idempotency-fingerprint.
#include "idempotency/core/fingerprint.hpp"

#include <openssl/evp.h>

#include <memory>

namespace idempotency {
namespace {

/// Looked up once: the look-up costs more than hashing a short body. When that failed, each use looks it up again.
const EVP_MD* sha256() noexcept {
    static const EVP_MD* const algorithm = EVP_MD_fetch(nullptr, "SHA256", nullptr);
    return algorithm != nullptr ? algorithm : EVP_sha256();
}

struct FreeDigest {
    void operator()(EVP_MD_CTX* context) const noexcept { EVP_MD_CTX_free(context); }
};

/// One SHA-256 computation.
class Digest {
public:
    Digest() noexcept
        : context_(EVP_MD_CTX_new()), ok_(context_ && EVP_DigestInit_ex2(context_.get(), sha256(), nullptr) == 1) {}
    void add(std::string_view bytes) noexcept {
        ok_ = ok_ && EVP_DigestUpdate(context_.get(), bytes.data(), bytes.size()) == 1;
    }
    [[nodiscard]] std::optional<Fingerprint> finish() noexcept {
        Fingerprint value{};
        ok_ = ok_ && EVP_DigestFinal_ex(context_.get(), value.data(), nullptr) == 1;
        return ok_ ? std::optional(value) : std::nullopt;
    }

private:
    std::unique_ptr<EVP_MD_CTX, FreeDigest> context_;
    bool ok_;
};

}  // namespace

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
    Digest digest;
    digest.add(upper_method);
    digest.add("\n");
    digest.add(path);
    digest.add("\n");
    digest.add(body.empty() || body_error_ != CanonicalJsonError::none ? body : canonical_body_);
    return digest.finish();
}

}  // namespace idempotency
