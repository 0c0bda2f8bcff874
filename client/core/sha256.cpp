// OpenSSL 3 deprecates these functions in favour of EVP_Digest. But that uses global state, which exit() frees while
// other threads are still running. These use none, and cannot fail. They bypass a FIPS provider.
#include "core/sha256.hpp"

#include <openssl/sha.h>

namespace idempotency {

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
std::array<std::uint8_t, 32> sha256_of(std::initializer_list<std::string_view> pieces) noexcept {
    SHA256_CTX context;
    SHA256_Init(&context);
    for (const std::string_view piece : pieces) {
        SHA256_Update(&context, piece.data(), piece.size());
    }
    std::array<std::uint8_t, SHA256_DIGEST_LENGTH> hash{};
    SHA256_Final(hash.data(), &context);
    return hash;
}
#pragma GCC diagnostic pop

}  // namespace idempotency
