// Reads the members "id" and "version" of a JSON body, and writes them as headers.
#include "derived_headers.hpp"

#include <optional>
#include <string>
#include <string_view>

#include "base/json_scanner.hpp"
#include "core/final_status.hpp"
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

void add_etag(http::Response& response) {
    // The search spares most bodies without that member a pass of the scanner.
    if (!is_success(response.status) || response.headers.get("ETag") ||
        find_linearly(response.body, R"("version")") == std::string_view::npos) {
        return;
    }
    const std::optional<std::string_view> version = member_of(response.body, "version");
    if (version && version->find_first_not_of("-0123456789") == std::string_view::npos && is_json(response.body)) {
        response.headers.set("ETag", '"' + std::string(*version) + '"');
    }
}

}  // namespace idempotency
