// Converts Drogon's requests and responses to ours, and back.
#pragma once

#include <drogon/HttpRequest.h>
#include <drogon/HttpResponse.h>

#include <cstddef>
#include <optional>
#include <sstream>
#include <string>
#include <string_view>

#include "status.hpp"
#include "version.hpp"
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

/// Whether the request has a body that Drogon keeps for the reader of a stream handler.
inline bool has_streamed_body(const drogon::HttpRequest& request) {
    const bool announces_body = !request.getHeader("Transfer-Encoding").empty() ||
                                request.getHeader("Content-Length").find_first_not_of('0') != std::string::npos;
    return IDEMPOTENCY_DROGON_VERSION >= 10906 && announces_body && request.body().empty();
}

/// Whether Drogon gets the body only while it sends the response, from a file or from a function.
inline bool is_stream(const drogon::HttpResponse& response) {
#if IDEMPOTENCY_DROGON_VERSION >= 10902
    if (response.asyncStreamCallback()) {
        return true;
    }
#endif
    return !response.sendfileName().empty() || response.streamCallback();
}

/// Parses JSON. We avoid Drogon's own parser, because it would write an invalid body into the log.
inline std::optional<Json::Value> json_in(const std::string& body) {
    std::istringstream stream(body);
    Json::Value json;
    try {
        stream >> json;
    } catch (const Json::Exception&) {
        return std::nullopt;
    }
    return json;
}

/// The value of Set-Cookie for a cookie, cut out of the whole header line that Drogon makes.
inline std::string header_of(const drogon::Cookie& cookie) {
    const std::string line = cookie.cookieString();
    const std::size_t start = line.find(": ") + 2;
    return line.substr(start, line.find("\r\n") - start);
}

/// Makes a cookie that Drogon sends as this value of Set-Cookie, because Drogon's table of headers cannot hold a name
/// twice.
inline drogon::Cookie cookie_of(std::string_view header) {
    const std::size_t equals = header.find('=');
    drogon::Cookie cookie(std::string(header.substr(0, equals)), std::string(header.substr(equals + 1)));
    cookie.setHttpOnly(false);  // the value has all attributes already
    return cookie;
}

/// Converts Drogon's response to ours. For a stream, the body stays empty.
inline http::Response response_of(drogon::HttpResponse& from) {
    http::Response response{status_of(from), {}, std::string(from.body())};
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

/// Whether an exchange sends the response of the handler, and not a replay or a problem in its place.
inline bool is_made_from(const http::Response& response, const drogon::HttpResponsePtr& original) {
    return original && status_of(*original) == response.status && !response.headers.get("Idempotent-Replay");
}

/// Drogon recognizes a type only without parameters such as charset. It neither compresses an unknown type, nor tells
/// an advice that it is JSON.
inline void set_content_type(drogon::HttpResponse& response, std::string_view type) {
    response.setContentTypeString(type.substr(0, type.find(';')));
    // Without the line's end, Drogon would read beyond a type of one character.
    response.setContentTypeCodeAndCustomString(response.contentType(), std::string(type) + "\r\n");
}

/// @param original the handler's response if `from` was made from it, or null
inline drogon::HttpResponsePtr response_for_drogon(http::Response from, const drogon::HttpResponse* original) {
    const drogon::HttpResponsePtr response = drogon::HttpResponse::newHttpResponse();
    response->setStatusCode(static_cast<drogon::HttpStatusCode>(from.status));
    response->setBody(std::move(from.body));
    response->setContentTypeCode(drogon::CT_NONE);
    if (const auto type = from.headers.get("Content-Type")) {
        set_content_type(*response, *type);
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
