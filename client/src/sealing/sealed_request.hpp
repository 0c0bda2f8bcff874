// Applies sealing.hpp to one request: which secret it uses, and what PostgreSQL gets in place of its response.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "fingerprint/fingerprint.hpp"
#include "idempotency/operation.hpp"
#include "sealing.hpp"

namespace idempotency::sealing {

/// The secret and the fingerprints of one request, which all its attempts and steps share.
class SealedRequest {
public:
    /// Begins with the first secret. The secrets and the operation must outlive this object.
    /// @param secrets must not be empty
    /// @param owner see Row::owner
    /// @param hash the plain fingerprint of the request
    SealedRequest(std::span<const Secret> secrets, const Operation& operation, std::string owner, std::string hash);

    /// Writes a plain row with this fingerprint, unless adopt() finds that the key has a secret. Call it first.
    void write_plain(std::string fingerprint);

    /// False for a plain row. Then only unseal() can be needed, because a process that seals may have continued it.
    [[nodiscard]] bool seals() const noexcept { return !plain_; }

    /// Sends these plain fingerprints too, keyed like the current one. Call it before adopt().
    void add_older(std::vector<std::string> hashes);

    /// The fingerprints to send to idempotency_open.
    [[nodiscard]] const Fingerprints& fingerprints() const noexcept { return fingerprints_; }

    /// Continues under the secret of the key's stored fingerprint, because PostgreSQL cannot compare the fingerprints
    /// of different secrets. If the stored fingerprint is a plain hash, we send plain hashes too, but still seal.
    /// @return false if we lack that secret
    [[nodiscard]] bool adopt(std::string_view stored_fingerprint);

    [[nodiscard]] bool has_secret(std::string_view label) const noexcept { return find(label) != nullptr; }

    /// Returns what idempotency_close gets in place of the handler's response. Its body is the sealed response, and its
    /// headers say only what PostgreSQL needs to recognize a page or a redirect.
    [[nodiscard]] http::Response seal(const http::Response& response) const;
    [[nodiscard]] http::Response seal_step(std::string_view name, std::string_view result) const;

    /// Adds the headers that seal() has added to the stored response, so that the first response equals its replays.
    void add_our_headers(http::Response& response) const;

    /// Restores the handler's response from a replay whose body is sealed.
    /// @param step the name of the step, if the body is a step's result
    /// @return nothing if we lack the secret, or if the row was changed or copied
    [[nodiscard]] std::optional<http::Response> unseal(const http::Response& replay,
                                                       std::optional<std::string_view> step) const;

private:
    [[nodiscard]] const Secret* find(std::string_view label) const noexcept;
    [[nodiscard]] Fingerprints keyed_with(const Secret& secret) const;

    std::span<const Secret> secrets_;
    const Operation* operation_;
    std::string owner_;
    Fingerprints hashes_;
    const Secret* secret_;              ///< the secret that seals
    std::optional<std::string> plain_;  ///< the fingerprint of write_plain(), until a secret is adopted
    Fingerprints fingerprints_;
};

/// The member "id" of a JSON response, if it is a UUID. PostgreSQL cannot read it from a sealed body.
[[nodiscard]] std::optional<Uuid> resource_id_of(const http::Response& response);

}  // namespace idempotency::sealing
