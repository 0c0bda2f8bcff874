// The principal and the stored key of a guest, who is a visitor without an account. All texts are in UTF-8.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/core/key.hpp"

namespace idempotency {

/// All guests of a tenant share one principal, so that a visitor leaves nothing behind but keys, which expire.
[[nodiscard]] inline Uuid principal_of_guests(std::optional<std::string_view> tenant) {
    std::vector<std::string_view> parts{"guests"};
    if (tenant) {
        parts.push_back(*tenant);
    }
    return derived_key(parts);
}

/// Derives the key to store from a guest's id and the key that the guest has sent. The result keeps the timestamp,
/// version and variant of the sent key, because partitioning and the refusal of late retries read those parts.
[[nodiscard]] inline Uuid key_of_guest(std::string_view guest, const Uuid& given) {
    const std::string text = given.to_string();
    const std::string_view parts[] = {"guest", guest, text};
    return Uuid::parse(derived_key(parts).to_string().replace(0, 15, text, 0, 15).replace(19, 1, text, 19, 1)).value();
}

}  // namespace idempotency
