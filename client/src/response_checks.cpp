// Checks that a response's status, headers and body can be stored and sent, before the handler's work commits.
#include "response_checks.hpp"

#include <algorithm>
#include <iterator>
#include <nlohmann/json.hpp>
#include <string>
#include <string_view>

#include "idempotency/core/canonical_json.hpp"
#include "core/final_status.hpp"
#include "program_error.hpp"

namespace idempotency {
namespace {

/// The limit for one header. Boost.Beast throws above 65,533 bytes, and most clients and proxies give up much earlier.
constexpr std::size_t header_size_max = 65'000;

/// Whether the body is JSON. Our parser refuses two things that JSON allows: a number beyond a double, and half of a
/// surrogate pair. Both are fine here, because idempotency_close keeps the bytes of a body that jsonb refuses.
bool may_be_json(std::string body) {
    for (std::size_t at = 0; (at = body.find("\\u", at)) != std::string::npos; at += 2) {
        if (char& digit = body[at + 2]; digit == 'd' || digit == 'D') {
            digit = '0';  // the escape is no longer a surrogate
        }
    }
    try {
        return !nlohmann::json::parse(body).is_discarded();
    } catch (const nlohmann::json::out_of_range&) {
        return true;
    } catch (const nlohmann::json::parse_error&) {
        return false;
    }
}

/// Whether the body is JSON in UTF-8. This uses the fingerprint's parser, which is several times as quick as the parser
/// in may_be_json, but refuses some valid bodies.
bool is_usual_json(const std::string& body) {
    thread_local CanonicalJson parser;
    std::string canonical;
    return parser.write(body, canonical) == CanonicalJsonError::none;
}

}  // namespace

bool is_header_name(std::string_view name) {
    constexpr std::string_view letters =
        "!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    return !name.empty() && name.find_first_not_of(letters) == std::string_view::npos;
}

bool is_redirect(const http::Response& response) {
    return response.status >= 301 && response.status <= 303 && response.headers.get("Location");
}

bool has_own_headers(const http::Response& response) {
    const auto count = std::distance(response.headers.begin(), response.headers.end());
    const std::string_view json_type = is_success(response.status) ? "application/json" : "application/problem+json";
    return count > 1 || (count == 1 && response.headers.get("Content-Type") != json_type);
}

void require_sendable(const http::Response& response) {
    if (response.status < 200 || response.status > 599) {
        throw ProgramError("the status " + std::to_string(response.status) +
                           " of a response is not valid. Use 200 to 599.");
    }
    for (const auto& [name, value] : response.headers) {
        if (!is_header_name(name)) {
            throw ProgramError("the name of a response header is not valid");
        }
        // Prevent header injection: if the value comes from a user, a line feed would let that user add a header.
        if (value.find_first_of(std::string_view("\r\n\0", 3)) != std::string::npos) {
            throw ProgramError("the response header " + name + " contains a line feed or a NUL byte");
        }
        if (name.size() + value.size() > header_size_max) {
            throw ProgramError("the response header " + name.substr(0, 100) + " is too long");
        }
    }
}

void require_text(const http::Response& response) {
    if (response.body.empty() || (!has_own_headers(response) && is_usual_json(response.body))) {
        return;
    }
    if (!has_own_headers(response) && !may_be_json(response.body)) {
        throw ProgramError(
            "22P02: the response body is not JSON that PostgreSQL can store. Set its Content-Type, "
            "or Operation::binary.");
    }
    if (!is_text(response.body)) {
        throw ProgramError("the response body is not text in UTF-8. To store it, set Operation::binary.");
    }
}

bool is_text(std::string_view bytes) {
    if (bytes.contains('\0')) {
        return false;
    }
    if (std::ranges::all_of(bytes, [](char c) { return static_cast<unsigned char>(c) < 0x80; })) {
        return true;
    }
    try {
        (void)nlohmann::json(bytes).dump();  // throws unless the bytes are UTF-8
        return true;
    } catch (const nlohmann::json::type_error&) {
        return false;
    }
}

void drop_forbidden_body(http::Response& response) noexcept {
    if (response.status == 204 || response.status == 205 || response.status == 304) {
        response.body.clear();
        response.headers.remove("Content-Type");
        response.headers.remove("Content-Length");
    }
}

}  // namespace idempotency
