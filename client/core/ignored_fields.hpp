// The fields of a request that do not count in its fingerprint, named by JSON Pointers (docs/formats.md).
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace idempotency {

/// A list of JSON Pointers (RFC 6901) in which `*` stands for each element or member. Make one list per route. Threads
/// can share it.
class IgnoredFields {
public:
    /// Ignores nothing.
    IgnoredFields() = default;

    /// @param pointers such as {"/sent_at", "/items/0/nonce"}
    /// @throws std::invalid_argument for a pointer that is not valid. The message names the pointer and its fault.
    explicit IgnoredFields(const std::vector<std::string>& pointers);

    [[nodiscard]] bool empty() const noexcept { return pointers_.empty(); }

    /// Whether a pointer names this field of a form, or a field that contains it.
    /// @param name such as `items[0][nonce]`
    [[nodiscard]] bool matches_form_field(std::string_view name) const;

    /// @param canonical_json a result of CanonicalJson::write, and nothing else
    /// @return that document without the ignored members. It is canonical too.
    [[nodiscard]] std::string remove_from(std::string canonical_json) const;

private:
    std::vector<std::vector<std::string>> pointers_;  ///< the unescaped segments of each pointer
};

}  // namespace idempotency
