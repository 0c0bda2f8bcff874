// The format of keyed fingerprints and sealed responses, which all of our libraries share. It protects against somebody
// who can read the database, a backup or PostgreSQL's log, but lacks the secret.
//
//     label         FF 49 4B 53, and 4 bytes that identify the secret
//     fingerprint   label, and 24 bytes derived from the secret, the owner and the request's hash
//     sealed value  label, nonce (12 bytes), AES-256-GCM of the plaintext, tag (16 bytes)
//     plaintext     'p' or 'z', the headers as one line of JSON, '\n', and the body, which is deflated after 'z'
//
// Stored rows depend on every byte of this. A different format needs another salt, so that it gets other labels.
#pragma once

#include <array>
#include <cstdint>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency::sealing {

using Nonce = std::array<std::uint8_t, 12>;

/// The row to which a sealed value belongs. Each row has its own encryption key, so a value that is copied to another
/// row cannot be unsealed, and random nonces stay far from the limit of GCM.
struct Row {
    std::string_view owner;                     ///< the principal's UUID, and for a guest also the hash of its id
    std::string_view fingerprint;               ///< as idempotency_open got it, in hexadecimal
    std::optional<std::string_view> step = {};  ///< the name of the step, if the row has a step's result
};

/// One secret. Threads can share it. It holds no handle of OpenSSL, so a global object can be destroyed after exit()
/// has torn OpenSSL down.
///
/// The constructor and each function that computes throw std::runtime_error if OpenSSL or zlib fails.
class Secret {
public:
    explicit Secret(std::string_view text);

    /// 16 hexadecimal digits, which tell secrets apart without revealing them.
    [[nodiscard]] const std::string& label() const noexcept { return label_; }

    /// Turns the plain hash of a request into its keyed fingerprint. Both are hexadecimal.
    [[nodiscard]] std::string fingerprint(std::string_view owner, std::string_view hash) const;

    /// Encrypts the headers and the body, and authenticates the status, which stays readable in the row.
    /// @param nonce has to come from random_nonce()
    /// @throws ProgramError if the body has more than 1 GiB
    [[nodiscard]] std::string seal(const Row& row, int status, const http::Headers& headers, std::string_view body,
                                   const Nonce& nonce) const;

    /// @return nothing if the value or its status was changed, or if it belongs to another row or secret
    [[nodiscard]] std::optional<http::Response> unseal(const Row& row, int status, std::string_view sealed) const;

private:
    using Key = std::array<std::uint8_t, 32>;

    [[nodiscard]] Key derive(std::initializer_list<std::string_view> parts) const;
    [[nodiscard]] Key key_of(const Row& row) const;

    Key root_key_;  ///< HKDF's pseudorandom key, from which derive() makes all others
    std::string label_bytes_;
    std::string label_;
};

/// What the option secret says.
struct Secrets {
    std::vector<Secret> all;
    /// Whether the list begins with the word plain. New keys then get plain rows, and the secrets only continue theirs.
    bool writes_plain = false;
};

/// Reads a list of secrets that are separated by commas. White space and empty entries are ignored.
/// @param allows_plain whether the word plain can be in the list
/// @throws ProgramError if a secret is too short
[[nodiscard]] Secrets secrets_in(std::string_view list, bool allows_plain = false);

/// The end of each message about a missing or short secret.
inline constexpr std::string_view how_to_set_secret =
    "Set IDEMPOTENCY_SECRET or the option secret (Stage reads only the option) to the same lasting value in every"
    " process. Make one with: openssl rand -hex 32";

/// @return the label in hexadecimal, or nothing if the fingerprint is a plain hash
[[nodiscard]] std::optional<std::string> label_of_fingerprint(std::string_view fingerprint);

/// @return the label in hexadecimal, or nothing if the body is not a sealed value
[[nodiscard]] std::optional<std::string> label_of_body(std::string_view body);

/// @throws std::runtime_error if the system has no random numbers
[[nodiscard]] Nonce random_nonce();

}  // namespace idempotency::sealing
