// Hashes a request's method, target and body, so that a key that is reused for a different request can be refused.
#include "fingerprint.hpp"

#include <cstring>
#include <optional>
#include <stdexcept>

#include "core/hex.hpp"
#include "core/http_fingerprint.hpp"
#include "program_error.hpp"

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
    const std::string delimiter = "--" + std::string(boundary);
    std::string body;
    std::size_t from = 0;
    for (std::size_t at = 0; (at = request.body.find(delimiter, from)) != std::string::npos;
         from = at + delimiter.size()) {
        body.append(request.body, from, at - from).append("--");
    }
    return body.append(request.body, from);
}

IgnoredFields checked(const std::vector<std::string>& pointers) {
    try {
        return IgnoredFields(pointers);
    } catch (const std::invalid_argument& error) {
        throw ProgramError(std::string("Operation::ignored_fields: ") + error.what());
    }
}

}  // namespace

Fingerprints fingerprints_of(const http::Request& request, const std::vector<std::string>& ignored_fields) {
    const auto hash = [&](const CoveredBody& body) {
        return to_hex(http_fingerprint(request.method, request.target, body));
    };
    const std::string_view type = request.headers.get("Content-Type").value_or("");
    const CoveredBody body = cover_body(type, request.body, checked(ignored_fields));
    Fingerprints fingerprints{hash(body), {}};
    const auto add_older = [&](std::string_view bytes) {
        const std::string older = hash(cover_body("", bytes));
        if (older != fingerprints.current) {
            fingerprints.older.push_back(older);
        }
    };
    if (const std::optional<std::string> upload = without_boundary(request)) {
        add_older(*upload);
    }
    const bool is_as_before = body.kind == CoveredBody::Kind::json || body.kind == CoveredBody::Kind::bytes;
    if (!is_as_before || !ignored_fields.empty()) {
        add_older(request.body);
    }
    return fingerprints;
}

Fingerprints fingerprints_of_bytes(const http::Request& request) {
    std::optional<std::string> upload = without_boundary(request);  // a retry has another boundary
    const CoveredBody body{CoveredBody::Kind::bytes, upload ? *std::move(upload) : request.body};
    return {to_hex(http_fingerprint(request.method, request.target, body)), {}};
}

}  // namespace idempotency
