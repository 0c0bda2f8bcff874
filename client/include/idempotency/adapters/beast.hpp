// The stage on Boost.Beast: turns a request that you have read into the response to write.
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "detail/beast/messages.hpp"
#include "idempotency/stage.hpp"

namespace idempotency {

/// Translates between Beast and the stage. Beast has no routing, so call try_route() for each of your routes.
/// Your parser limits the body before it is in memory: parser.body_limit(operation.body_limit). Beast's own limit is 1 MiB. If it ends a
/// request with http::error::body_limit, send refuse() with a 413 and close the connection.
class BeastAdapter {
public:
    /// Beast's messages, with the whole body in a string.
    using Request = boost::beast::http::request<boost::beast::http::string_body>;
    using Response = boost::beast::http::response<boost::beast::http::string_body>;

    /// @param stage must outlive the adapter
    BeastAdapter(const Stage& stage, Authenticate authenticate)
        : stage_(&stage), authenticate_(std::move(authenticate)) {}

    /// A temporary Stage would dangle. Keep it in a variable that outlives the adapter.
    BeastAdapter(const Stage&& stage, Authenticate authenticate) = delete;

    /// Responds to one request. Blocks while the database works.
    [[nodiscard]] Response handle(const Operation& operation, const Handler& handler, const Request& request) const {
        return respond(operation, handler, request, {});
    }

    /// Like handle(), if the request matches the route. The handler then gets http::Request::path_parameters.
    /// @return nothing if it does not match, so try your next route
    [[nodiscard]] std::optional<Response> try_route(const Route& route, const Handler& handler,
                                                    const Request& request) const {
        http::Request head{std::string(request.method_string()), std::string(request.target()), {}, {}};
        if (!route.match(head)) {
            return std::nullopt;
        }
        return respond(route.operation, handler, request, std::move(head.path_parameters));
    }

    /// Responds to a request that belongs to no operation (404, 405, 413, ...).
    [[nodiscard]] Response refuse(const Request& request, const Problem& problem) const {
        return detail::to_beast(request, stage_->refuse(detail::from_beast(request), problem));
    }

private:
    [[nodiscard]] Response respond(const Operation& operation, const Handler& handler, const Request& request,
                                   http::PathParameters parameters) const {
        // Beast does not unpack it. Nothing is stored, so the client can send it again in another form, with the same key.
        if (const auto encoding = request.find("Content-Encoding");
            encoding != request.end() && encoding->value() != "identity") {
            Problem problem{415, "unsupported_media_type", "Send the body without a Content-Encoding."};
            problem.headers.set("Accept-Encoding", "identity");
            return refuse(request, problem);
        }
        http::Request translated = detail::from_beast(request);
        translated.path_parameters = std::move(parameters);
        return detail::to_beast(request, stage_->handle(operation, authenticate_, translated, handler));
    }

    const Stage* stage_;
    Authenticate authenticate_;
};

}  // namespace idempotency
