// The stage on Boost.Beast: turns a request that you have read into the response to write.
#pragma once

#include <boost/beast/http/message.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/version.hpp>
#include <string>
#include <utility>

#include "idempotency/stage.hpp"

// Some older versions work, so it is no error.
#if BOOST_VERSION < 107400
#warning "pg_idempotency supports the Beast of Boost 1.74 and later. Update Boost."
#endif

namespace idempotency {

/// Translates between Beast and the stage. Your application finds the operation and its handler, since Beast has no routing.
/// Your parser limits the body before it is in memory: parser.body_limit(operation.body_limit). Beast's own limit is 1 MiB. If it ends a
/// request with http::error::body_limit, send refuse() with a 413 and close the connection.
class BeastAdapter {
public:
    using Request = boost::beast::http::request<boost::beast::http::string_body>;
    using Response = boost::beast::http::response<boost::beast::http::string_body>;

    /// @param stage must outlive the adapter
    BeastAdapter(const Stage& stage, Authenticate authenticate)
        : stage_(&stage), authenticate_(std::move(authenticate)) {}

    /// Responds to one request. Blocks while the database works.
    [[nodiscard]] Response handle(const Operation& operation, const Handler& handler, const Request& request) const {
        // Beast does not unpack it. Nothing is stored, so the client can send it again in another form, with the same key.
        if (const auto encoding = request.find("Content-Encoding");
            encoding != request.end() && encoding->value() != "identity") {
            Problem problem{415, "unsupported_media_type", "Send the body without a Content-Encoding."};
            problem.headers.set("Accept-Encoding", "identity");
            return refuse(request, problem);
        }
        return to(request, stage_->handle(operation, authenticate_, from(request), handler));
    }

    /// Responds to a request that belongs to no operation (404, 405, 413, ...).
    [[nodiscard]] Response refuse(const Request& request, const Problem& problem) const {
        return to(request, stage_->refuse(from(request), problem));
    }

private:
    static http::Request from(const Request& request) {
        http::Request translated{
            std::string(request.method_string()), std::string(request.target()), {}, request.body()};
        for (const auto& field : request) {
            translated.headers.add(std::string(field.name_string()), std::string(field.value()));
        }
        return translated;
    }

    static Response to(const Request& request, const http::Response& from) {
        Response response(static_cast<boost::beast::http::status>(from.status), request.version());
        for (const auto& [name, value] : from.headers) {
            response.insert(name, value);
        }
        response.keep_alive(request.keep_alive());
        response.body() = from.body;
        response.prepare_payload();
        if (from.status == 204) {
            response.erase(boost::beast::http::field::content_length);  // RFC 9110 section 8.6
        }
        if (request.method() == boost::beast::http::verb::head) {
            response.body().clear();  // Content-Length is that of GET (RFC 9110 section 9.3.2)
        }
        return response;
    }

    const Stage* stage_;
    Authenticate authenticate_;
};

}  // namespace idempotency
