// Hashes a request's method, target and body, so that a key that is reused for a different request can be refused.
#include "fingerprint.hpp"

#include <cstring>
#include <optional>
#include <stdexcept>

#include "core/hex.hpp"
#include "core/http_fingerprint.hpp"
#include "base/program_error.hpp"
#include "core/text.hpp"

namespace idempotency {
namespace {

/// Returns the body of a multipart upload with its boundary removed, which a key of format 2 has hashed, and
/// which stands for an upload that is too large to parse. Returns nothing for any other request.
std::optional<std::string> without_boundary(const http::Request& request) {
    const std::string_view type = request.headers.get("Content-Type").value_or("");
    const std::size_t found = type.find("boundary=");
    if (!type.starts_with("multipart/") || found == std::string_view::npos) {
        return std::nullopt;
    }
    std::string_view boundary = type.substr(found + std::strlen("boundary="));
    boundary = boundary.starts_with('"') ? boundary.substr(1, boundary.find('"', 1) - 1)
                                         : boundary.substr(0, boundary.find(';'));
    return with_each_replaced(request.body, "--" + std::string(boundary), "--");
}

IgnoredFields checked(const std::vector<std::string>& pointers) {
    try {
        return IgnoredFields(pointers);
    } catch (const std::invalid_argument& error) {
        throw ProgramError(std::string("Operation::ignored_fields: ") + error.what());
    }
}

std::string hash_of(const http::Request& request, const CoveredBody& body) {
    return to_hex(http_fingerprint(request.method, request.target, body));
}

}  // namespace

std::string fingerprint_of(const http::Request& request, const std::vector<std::string>& ignored_fields,
                           bool is_sealed) {
    const std::string_view type = request.headers.get("Content-Type").value_or("");
    const CoveredBody body = cover_body(type, request.body, checked(ignored_fields));
    const Fingerprint hash = http_fingerprint(request.method, request.target, body);
    return to_hex(is_sealed ? hash : marked_if_wide(hash, body));
}

std::string fingerprint_of_bytes(const http::Request& request) {
    std::optional<std::string> upload = without_boundary(request);  // a retry has another boundary
    return hash_of(request, {CoveredBody::Kind::bytes, upload ? *std::move(upload) : request.body});
}

std::vector<std::string> older_fingerprints_of(const http::Request& request, const std::string& current) {
    std::vector<std::string> older;
    if (const std::optional<std::string> upload = without_boundary(request)) {
        older.push_back(hash_of(request, cover_body("", *upload)));
    }
    older.push_back(hash_of(request, cover_body("", request.body)));
    std::erase(older, current);
    return older;
}

}  // namespace idempotency
