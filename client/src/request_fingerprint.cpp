// The fingerprint of an HTTP request.
#include "request_fingerprint.hpp"

#include <cstring>
#include <new>

namespace idempotency {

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

Fingerprint fingerprint_of(const http::Request& request, std::string_view body) {
    thread_local Fingerprinter fingerprinter;
    const auto fingerprint = fingerprinter.compute(request.method, request.path(), body);
    return fingerprint ? *fingerprint : throw std::bad_alloc();  // OpenSSL fails for want of memory only
}

}  // namespace idempotency
