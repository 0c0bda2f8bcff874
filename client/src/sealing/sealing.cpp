// Implements the format that sealing.hpp describes, on OpenSSL's HMAC and AES-GCM.
#include "sealing.hpp"

#include <openssl/core_names.h>
#include <openssl/evp.h>

#include <memory>
#include <nlohmann/json.hpp>
#include <ranges>
#include <span>
#include <stdexcept>
#include <utility>

#include "core/hex.hpp"
#include "deflate.hpp"
#include "http/header_text.hpp"
#include "base/program_error.hpp"
#include "http/request_ids.hpp"

namespace idempotency::sealing {
namespace {

constexpr std::string_view salt = "pg_idempotency 1";
constexpr std::string_view marker = "\xFFIKS";  // not UTF-8, so PostgreSQL keeps the bytes of such a body
constexpr std::size_t label_size = 8;
constexpr std::size_t prefix_size = label_size + std::tuple_size_v<Nonce>;
constexpr std::size_t tag_size = 16;
constexpr std::size_t shortest_secret = 32;
constexpr std::size_t shortest_body_to_deflate = 512;
constexpr std::size_t longest_body_to_seal = std::size_t{1} << 30;  // OpenSSL and zlib count in 32 bits
constexpr char plain_body = 'p';
constexpr char deflated_body = 'z';

// --- OpenSSL.

struct Free {
    void operator()(EVP_MAC* algorithm) const noexcept { EVP_MAC_free(algorithm); }
    void operator()(EVP_MAC_CTX* context) const noexcept { EVP_MAC_CTX_free(context); }
    void operator()(EVP_CIPHER_CTX* context) const noexcept { EVP_CIPHER_CTX_free(context); }
};

template <typename Object>
using Owned = std::unique_ptr<Object, Free>;

void require_openssl(bool has_succeeded) {
    if (!has_succeeded) {
        throw std::runtime_error("OpenSSL has failed to compute HMAC-SHA256 or AES-256-GCM");
    }
}

std::span<const std::uint8_t> octets_of(std::string_view bytes) {
    return {reinterpret_cast<const std::uint8_t*>(bytes.data()), bytes.size()};
}

// Looking an algorithm up costs more than using it on a short text, so the next two functions do that once. Their
// results are never freed, since requests can run during exit().

const EVP_MAC_CTX* hmac_template() {
    static const EVP_MAC_CTX* const shared = [] {
        const Owned<EVP_MAC> algorithm(EVP_MAC_fetch(nullptr, OSSL_MAC_NAME_HMAC, nullptr));
        Owned<EVP_MAC_CTX> context(algorithm ? EVP_MAC_CTX_new(algorithm.get()) : nullptr);
        std::string digest = OSSL_DIGEST_NAME_SHA2_256;
        const OSSL_PARAM parameters[] = {OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest.data(), 0),
                                         OSSL_PARAM_construct_end()};
        // Each copy gets its own key, but some versions of OpenSSL cannot copy a context that has none.
        require_openssl(context && EVP_MAC_init(context.get(), octets_of(salt).data(), salt.size(), parameters) == 1);
        return context.release();
    }();
    return shared;
}

const EVP_CIPHER* aes_256_gcm() {
    static const EVP_CIPHER* const shared = [] {
        const EVP_CIPHER* const algorithm = EVP_CIPHER_fetch(nullptr, "AES-256-GCM", nullptr);
        require_openssl(algorithm != nullptr);
        return algorithm;
    }();
    return shared;
}

std::array<std::uint8_t, 32> hmac_sha256(std::span<const std::uint8_t> key, std::string_view message) {
    const Owned<EVP_MAC_CTX> context(EVP_MAC_CTX_dup(hmac_template()));
    std::array<std::uint8_t, 32> result{};
    std::size_t size = 0;
    require_openssl(context && EVP_MAC_init(context.get(), key.data(), key.size(), nullptr) == 1 &&
                    EVP_MAC_update(context.get(), octets_of(message).data(), message.size()) == 1 &&
                    EVP_MAC_final(context.get(), result.data(), &size, result.size()) == 1);
    return result;
}

/// Encrypts or decrypts one value with AES-256-GCM.
class Gcm {
public:
    enum class Direction { decrypt = 0, encrypt = 1 };

    /// @param prefix the label and the nonce, with which the sealed value begins
    Gcm(Direction direction, std::span<const std::uint8_t, 32> key, std::string_view prefix, int status) {
        const std::uint8_t* const nonce = octets_of(prefix.substr(label_size)).data();
        require_openssl(context_ && EVP_CipherInit_ex2(context_.get(), aes_256_gcm(), key.data(), nonce,
                                                       std::to_underlying(direction), nullptr) == 1);
        const std::string associated_data = std::string(prefix.substr(0, label_size)) + std::to_string(status);
        update(associated_data, nullptr);
    }

    /// Writes as many bytes as it reads. The output can be the input itself.
    void update(std::string_view input, char* output) {
        int size = 0;
        require_openssl(EVP_CipherUpdate(context_.get(), reinterpret_cast<std::uint8_t*>(output), &size,
                                         octets_of(input).data(), static_cast<int>(input.size())) == 1);
    }

    [[nodiscard]] std::string finish_encrypting() {
        std::string tag(tag_size, '\0');
        require_openssl(finish() &&
                        EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_GET_TAG, tag_size, tag.data()) == 1);
        return tag;
    }

    /// @return whether the tag is right. Until then, the output must not be used.
    // cppcheck-suppress passedByValue ; OpenSSL takes no pointer to const
    [[nodiscard]] bool finish_decrypting(std::string tag) {
        require_openssl(EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_SET_TAG, tag_size, tag.data()) == 1);
        return finish();
    }

private:
    [[nodiscard]] bool finish() {
        std::uint8_t unused = 0;  // GCM has no padding to write
        int size = 0;
        return EVP_CipherFinal_ex(context_.get(), &unused, &size) == 1;
    }

    Owned<EVP_CIPHER_CTX> context_{EVP_CIPHER_CTX_new()};
};

// --- The plaintext.

/// Only the body is ever deflated. Otherwise the size of a row could reveal a token in a header to somebody who can put
/// guesses into the body.
void append_plaintext(std::string& output, const http::Headers& headers, std::string_view body) {
    nlohmann::json pairs = nlohmann::json::array();
    for (const auto& [name, value] : headers) {
        pairs.push_back(nlohmann::json::array({utf8_of_latin1(name), utf8_of_latin1(value)}));
    }
    const std::optional<std::string> deflated =
        body.size() >= shortest_body_to_deflate ? deflate_if_shorter(body) : std::nullopt;
    const std::string_view content = deflated ? *deflated : body;
    output += deflated ? deflated_body : plain_body;
    output += pairs.dump();
    output += '\n';
    output.reserve(output.size() + content.size() + tag_size);
    output += content;
}

std::optional<http::Headers> headers_in_line(std::string_view line) {
    const nlohmann::json pairs = nlohmann::json::parse(line, nullptr, false);
    if (!pairs.is_array()) {
        return std::nullopt;
    }
    http::Headers headers;
    for (const nlohmann::json& pair : pairs) {
        if (!pair.is_array() || pair.size() != 2 || !pair[0].is_string() || !pair[1].is_string()) {
            return std::nullopt;
        }
        headers.add(latin1_of_utf8(pair[0].get_ref<const std::string&>()),
                    latin1_of_utf8(pair[1].get_ref<const std::string&>()));
    }
    return headers;
}

std::optional<http::Response> response_in_plaintext(int status, std::string plaintext) {
    const bool is_deflated = plaintext.starts_with(deflated_body);
    const std::size_t line_end = plaintext.find('\n');
    if (!(is_deflated || plaintext.starts_with(plain_body)) || line_end == std::string::npos) {
        return std::nullopt;
    }
    std::optional<http::Headers> headers = headers_in_line(std::string_view(plaintext).substr(1, line_end - 1));
    plaintext.erase(0, line_end + 1);
    std::optional<std::string> body = is_deflated ? inflate(plaintext) : std::move(plaintext);
    if (!headers || !body) {
        return std::nullopt;
    }
    return http::Response{status, *std::move(headers), *std::move(body)};
}

std::string_view without_white_space(std::string_view text) {
    constexpr std::string_view white_space = " \t\n\v\f\r";
    text = text.substr(0, text.find_last_not_of(white_space) + 1);
    return text.empty() ? text : text.substr(text.find_first_not_of(white_space));
}

}  // namespace

// HKDF-SHA256 (RFC 5869) has two parts. The constructor extracts, and derive() expands.
Secret::Secret(std::string_view text) : root_key_(hmac_sha256(octets_of(salt), text)), label_bytes_(marker) {
    aes_256_gcm();  // looks the cipher up now, because that would crash once exit() has torn down OpenSSL
    const Key id = derive({"id"});
    label_bytes_.append(id.begin(), id.begin() + (label_size - marker.size()));
    label_ = to_hex(octets_of(label_bytes_));
}

Secret::Key Secret::derive(std::initializer_list<std::string_view> parts) const {
    std::string message;
    for (const std::string_view part : parts) {
        message.append(part).push_back('\0');
    }
    message.back() = '\1';  // in place of the last separator comes the number of HKDF's only block
    return hmac_sha256(root_key_, message);
}

Secret::Key Secret::key_of(const Row& row) const {
    return row.step ? derive({"step", row.owner, row.fingerprint, *row.step})
                    : derive({"response", row.owner, row.fingerprint});
}

std::string Secret::fingerprint(std::string_view owner, std::string_view hash) const {
    const Key keyed = derive({"fingerprint", owner, hash});
    return label_ + to_hex(std::span(keyed).first(keyed.size() - label_size));
}

std::string Secret::seal(const Row& row, int status, const http::Headers& headers, std::string_view body,
                         const Nonce& nonce) const {
    if (body.size() > longest_body_to_seal) {
        throw ProgramError("the response body has more than 1 GiB, so it cannot be stored");
    }
    std::string sealed = label_bytes_;
    sealed.append(nonce.begin(), nonce.end());
    Gcm gcm(Gcm::Direction::encrypt, key_of(row), sealed, status);
    append_plaintext(sealed, headers, body);
    gcm.update(std::string_view(sealed).substr(prefix_size), &sealed[prefix_size]);
    sealed += gcm.finish_encrypting();
    return sealed;
}

std::optional<http::Response> Secret::unseal(const Row& row, int status, std::string_view sealed) const {
    if (sealed.size() < prefix_size + tag_size || !sealed.starts_with(label_bytes_)) {
        return std::nullopt;
    }
    const std::string_view ciphertext = sealed.substr(prefix_size, sealed.size() - prefix_size - tag_size);
    std::string plaintext(ciphertext.size(), '\0');
    Gcm gcm(Gcm::Direction::decrypt, key_of(row), sealed.substr(0, prefix_size), status);
    gcm.update(ciphertext, plaintext.data());
    if (!gcm.finish_decrypting(std::string(sealed.substr(sealed.size() - tag_size)))) {
        return std::nullopt;
    }
    return response_in_plaintext(status, std::move(plaintext));
}

Secrets secrets_in(std::string_view list, bool allows_plain) {
    Secrets secrets;
    for (const auto entry : std::views::split(list, ',')) {
        const std::string_view text = without_white_space({entry.begin(), entry.end()});
        if (text.empty()) {
            continue;
        }
        if (allows_plain && text == "plain") {
            secrets.writes_plain |= secrets.all.empty();
            continue;
        }
        if (text.size() < shortest_secret) {
            throw ProgramError("a secret has fewer than 32 bytes. " + std::string(how_to_set_secret));
        }
        secrets.all.emplace_back(text);
    }
    return secrets;
}

std::optional<std::string> label_of_fingerprint(std::string_view fingerprint) {
    if (!fingerprint.starts_with(to_hex(octets_of(marker)))) {
        return std::nullopt;
    }
    return std::string(fingerprint.substr(0, 2 * label_size));
}

std::optional<std::string> label_of_body(std::string_view body) {
    if (!body.starts_with(marker)) {
        return std::nullopt;
    }
    return to_hex(octets_of(body.substr(0, label_size)));
}

Nonce random_nonce() {
    Nonce nonce{};
    fill_with_random(nonce);
    return nonce;
}

}  // namespace idempotency::sealing
