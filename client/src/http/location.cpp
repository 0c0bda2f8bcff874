// Reads the member "id" of a JSON body, and escapes it for a URL.
#include "location.hpp"

#include <string>
#include <string_view>

#include "base/json_scanner.hpp"
#include "core/text.hpp"

namespace idempotency {
namespace {

/// Keeps only the unreserved characters of RFC 3986, so that an id cannot add a segment, a query or a header.
std::string percent_encoded(std::string_view text) {
    constexpr std::string_view unreserved = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~";
    constexpr std::string_view digits = "0123456789ABCDEF";
    std::string encoded;
    for (const char character : text) {
        const auto byte = static_cast<unsigned char>(character);
        if (unreserved.contains(character)) {
            encoded += character;
        } else {
            encoded += {'%', digits[byte / 16], digits[byte % 16]};
        }
    }
    return encoded;
}

}  // namespace

void add_location(const Operation& operation, http::Response& response) {
    if (response.status != 201 || operation.location.empty() || response.headers.get("Location")) {
        return;
    }
    const std::string id = text_or_integer_member_of(response.body, "id").value_or("");
    if (!id.empty() && id != "." && id != "..") {  // a client would resolve those dots to another resource
        response.headers.set("Location", with_each_replaced(operation.location, "{resource_id}", percent_encoded(id)));
    }
}

}  // namespace idempotency
