// Drogon's requests and responses as those of this library, and back.
#pragma once

#include <drogon/HttpRequest.h>
#include <drogon/HttpResponse.h>

#include <cstddef>
#include <string>
#include <string_view>

#include "idempotency/error.hpp"
#include "idempotency/http.hpp"

namespace idempotency::on_drogon {

inline http::Request request_of(const drogon::HttpRequest& from) {
    const std::string query = from.query().empty() ? "" : '?' + from.query();
    http::Request request{from.methodString(), from.getOriginalPath() + query, {}, std::string(from.body())};
    for (const auto& [name, value] : from.headers()) {
        request.headers.add(name, value);
    }
    return request;
}

/// The value of Set-Cookie. Drogon makes a whole line of the header.
inline std::string header_of(const drogon::Cookie& cookie) {
    const std::string line = cookie.cookieString();
    const std::size_t start = line.find(": ") + 2;
    return line.substr(start, line.find("\r\n") - start);
}

/// A cookie that Drogon sends as this value of Set-Cookie. Its table of headers cannot have a name twice.
inline drogon::Cookie cookie_of(std::string_view header) {
    const std::size_t equals = header.find('=');
    drogon::Cookie cookie(std::string(header.substr(0, equals)), std::string(header.substr(equals + 1)));
    cookie.setHttpOnly(false);  // the value has all attributes already
    return cookie;
}

/// @throws ProgramError for a file or a stream
inline http::Response response_of(const drogon::HttpResponse& from) {
    if (!from.sendfileName().empty() || from.streamCallback()) {
        throw ProgramError("a file or a stream cannot be stored as a response. Use setBody().");
    }
    http::Response response{from.statusCode(), {}, std::string(from.body())};
    if (const std::string type = from.contentTypeString(); !type.empty() && !response.body.empty()) {
        response.headers.set("Content-Type", type);
    }
    for (const auto& [name, value] : from.headers()) {
        response.headers.set(name, value);
    }
    for (const auto& [name, cookie] : from.cookies()) {
        response.headers.add("Set-Cookie", header_of(cookie));
    }
    response.headers.remove("Content-Length");
    return response;
}

/// @param original the handler's response if this one was made from it, or null
inline drogon::HttpResponsePtr response_for_drogon(http::Response from, const drogon::HttpResponse* original) {
    const drogon::HttpResponsePtr response = drogon::HttpResponse::newHttpResponse();
    response->setStatusCode(static_cast<drogon::HttpStatusCode>(from.status));
    response->setBody(std::move(from.body));
    response->setContentTypeCode(drogon::CT_NONE);
    if (const auto type = from.headers.get("Content-Type")) {
        response->setContentTypeString(std::string(*type));
    }
    if (original == nullptr) {
        for (const std::string_view header : from.headers.all("Set-Cookie")) {
            response->addCookie(cookie_of(header));
        }
    }
    from.headers.remove("Content-Type");
    from.headers.remove("Set-Cookie");
    for (const auto& [name, value] : from.headers) {
        response->addHeader(name, value);
    }
    if (original != nullptr) {
        response->setCloseConnection(original->ifCloseConnection());
        if (const std::string& header = original->getHeader("Set-Cookie"); !header.empty()) {
            response->addHeader("Set-Cookie", header);
        }
        for (const auto& [name, cookie] : original->cookies()) {
            response->addCookie(cookie);
        }
    }
    return response;
}

}  // namespace idempotency::on_drogon
