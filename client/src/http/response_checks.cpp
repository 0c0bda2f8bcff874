// Checks that a response's status, headers and body can be stored and sent, before the handler's work commits.
#include "response_checks.hpp"

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <iterator>
#include <string>
#include <string_view>

#include "core/final_status.hpp"
#include "core/json_bytes.hpp"
#include "base/json_scanner.hpp"
#include "base/program_error.hpp"

namespace idempotency {
namespace {

/// The limit for one header. Boost.Beast throws above 65,533 bytes, and most clients and proxies give up much earlier.
constexpr std::size_t header_size_max = 65'000;

/// How many bytes from `in` on are ASCII. It tests eight at a time.
std::size_t size_of_ascii(const char* in, const char* end) noexcept {
    const char* at = in;
    for (std::uint64_t eight = 0; end - at >= 8; at += 8) {
        std::memcpy(&eight, at, sizeof eight);
        if ((eight & 0x8080'8080'8080'8080) != 0) {
            break;
        }
    }
    return std::find_if(at, end, [](char c) { return static_cast<unsigned char>(c) >= 0x80; }) - in;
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
    if (has_own_headers(response)) {
        if (!is_text(response.body)) {
            throw ProgramError("the response body is not text in UTF-8. To store it, set Operation::binary.");
        }
    } else if (!response.body.empty() && !is_json(response.body)) {
        // Any valid JSON is fine, because idempotency_close keeps the bytes of a body that jsonb refuses.
        throw ProgramError(
            "22P02: the response body is not JSON that PostgreSQL can store. Set its Content-Type, "
            "or Operation::binary.");
    }
}

bool is_text(std::string_view bytes) {
    const char* const end = bytes.data() + bytes.size();
    for (const char* in = bytes.data(); in != end;) {
        const bool is_ascii = static_cast<unsigned char>(*in) < 0x80;
        const std::size_t size = is_ascii ? size_of_ascii(in, end) : json_bytes::utf8_sequence(in, end);
        if (size == 0) {
            return false;
        }
        in += size;
    }
    return !bytes.contains('\0');
}

void drop_forbidden_body(http::Response& response) noexcept {
    if (response.status == 204 || response.status == 205 || response.status == 304) {
        response.body.clear();
        response.headers.remove("Content-Type");
        response.headers.remove("Content-Length");
    }
}

}  // namespace idempotency
