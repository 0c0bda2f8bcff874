// Makes the ids that a request needs: its correlation id, the principal of its sender, the names of its savepoints, and
// the derived keys that BasicContext::key returns.
#include "request_ids.hpp"

#include <sys/random.h>
#include <unistd.h>  // declares getentropy on Alpine

#include <algorithm>
#include <chrono>
#include <stdexcept>

#include "core/guests.hpp"
#include "core/hex.hpp"
#include "idempotency/core/key.hpp"
#include "idempotency/context.hpp"
#include "response_checks.hpp"

namespace idempotency {

void fill_with_random(std::span<std::uint8_t> bytes) {
    if (getentropy(bytes.data(), bytes.size()) != 0) {
        throw std::runtime_error("the system has no random numbers");
    }
}

Uuid random_uuid() {
    Uuid random;
    fill_with_random(random.bytes);
    random.bytes[6] = static_cast<std::uint8_t>((random.bytes[6] & 0x0F) | 0x40);
    random.bytes[8] = static_cast<std::uint8_t>((random.bytes[8] & 0x3F) | 0x80);
    return random;
}

Uuid Uuid::v7() {
    const auto now = std::chrono::floor<std::chrono::milliseconds>(std::chrono::system_clock::now());
    const auto milliseconds = static_cast<std::uint64_t>(now.time_since_epoch().count());
    Uuid made = random_uuid();
    for (std::size_t i = 0; i < 6; ++i) {
        made.bytes.at(i) = static_cast<std::uint8_t>(milliseconds >> (40 - 8 * i));
    }
    made.bytes[6] = static_cast<std::uint8_t>((made.bytes[6] & 0x0F) | 0x70);
    return made;
}

std::string correlation_id_of(const http::Request& request) {
    constexpr std::size_t longest = 128;
    const std::string_view given = request.headers.get("Correlation-Id").value_or("");
    const auto visible = [](char c) { return c > 0x20 && c < 0x7F; };
    return !given.empty() && given.size() <= longest && std::ranges::all_of(given, visible) ? std::string(given)
                                                                                            : random_uuid().to_string();
}

std::optional<std::string> key_of(const http::Request& request, std::string_view header) {
    std::optional<std::string> key;
    for (const std::string_view line : request.headers.all(header)) {
        (key ? key->append(", ") : key.emplace()).append(line);
    }
    return key;
}

std::string savepoint_name(std::size_t level) {
    // The whole process uses one prefix, so that SAVEPOINT and RELEASE have the same SQL text in every request, and
    // their prepared statements can be reused.
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): never destroyed, since requests can run during exit()
    static const auto& prefix = *new std::string("\"idempotency " + random_uuid().to_string() + ' ');
    return prefix + std::to_string(level) + '"';
}

Actor Actor::of(std::string_view user, std::optional<std::string_view> tenant) {
    if (user.empty()) {
        return {};
    }
    const std::optional<Uuid> uuid = Uuid::parse(user);
    if (!tenant) {
        return {uuid ? *uuid : Uuid::of("user", user)};
    }
    const std::string id = uuid ? uuid->to_string() : std::string(user);
    const std::string_view parts[] = {"user", *tenant, id};
    return {derived_key(parts)};
}

Actor Actor::guest(std::string_view id, std::optional<std::string_view> tenant) {
    if (id.empty()) {
        return {};
    }
    Guest guest{sha256_in_hex(id)};
    if (tenant) {
        // The database would refuse a tenant that is empty or not text, so we replace such a tenant with a UUID derived
        // from it. The libraries for other languages derive the same UUID.
        const bool is_usable = !tenant->empty() && is_text(*tenant);
        guest.tenant = is_usable ? std::string(*tenant) : Uuid::of("user", *tenant).to_string();
    }
    const Uuid principal = principal_of_guests(guest.tenant);
    return {.principal_id = principal, .as_guest = std::move(guest)};
}

Uuid BasicContext::key(std::string_view purpose) const {
    // Parse the header's value first, so that we derive the same result with or without quotes around the value, and
    // for a UUID in upper or lower case.
    std::optional<Uuid> key = key_ ? parse_key(*key_, KeyFormat::text) : std::nullopt;
    if (key && actor_.as_guest) {
        // Guests share a principal, so include the guest's id. Otherwise two guests who send the same key would get the
        // same derived key, and a payment provider would treat their two payments as one.
        key = key_of_guest(actor_.as_guest->id_sha256, *key);
    }
    const std::string request = key.value_or(request_id_).to_string();
    const std::string principal = actor_.principal_id.value_or(Uuid{}).to_string();
    const std::string_view parts[] = {principal, request, purpose};
    return derived_key(parts);
}

Uuid BasicContext::new_request_id() { return random_uuid(); }

}  // namespace idempotency
