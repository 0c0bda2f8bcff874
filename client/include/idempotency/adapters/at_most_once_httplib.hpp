// Puts AtMostOnce around the existing handlers of a service on cpp-httplib:
//
//     server.Post("/orders", idempotency::protect(once, {.action = "orders.create"}, sender_of, post_order));
//
// If you call set_error_handler, leave each response with the type application/problem+json alone, because a client
// needs the code in its body, such as outcome_unknown. client/examples/existing.cpp shows such a handler.
#pragma once

#include <httplib.h>

#include <concepts>
#include <functional>
#include <utility>
#include <variant>

#include "detail/httplib/run.hpp"
#include "detail/httplib/request.hpp"
#include "detail/require_function.hpp"
#include "idempotency/at_most_once.hpp"

namespace idempotency {

/// Wraps a handler. The result is an ordinary handler that you register with httplib::Server yourself, so the order of
/// your routes and the limits of your server do not change.
///
/// Only the headers that your handler adds or changes are stored, because httplib's pre-routing and post-routing
/// handlers run for a retry too, and add their headers again. A response with a content provider is sent, but its
/// retries learn only the status.
///
/// @param once must outlive the server
/// @param operation has the rules of the route, as for AtMostOnce::handle
/// @param sender_of says who has sent a request, or refuses it. It runs for each request, with a key or without.
/// @param handler takes the request and the response of httplib, and can take an AtMostOnce::Context& as a third
/// argument. Its exceptions go to the server, and so do those of `sender_of`.
template <typename Function>
[[nodiscard]] httplib::Server::Handler protect(
    const AtMostOnce& once, Operation operation,
    std::function<std::variant<Actor, Problem>(const httplib::Request&)> sender_of, Function handler) {
    return [&once, operation = std::move(operation), sender_of = std::move(sender_of), handler = std::move(handler)](
               const httplib::Request& request, httplib::Response& response) mutable {
        const auto call = [&]([[maybe_unused]] AtMostOnce::Context& context) {
            if constexpr (std::invocable<Function&, const httplib::Request&, httplib::Response&>) {
                handler(request, response);
            } else {
                handler(request, response, context);
            }
        };
        detail::HttplibRun run(response);
        bool is_left_alone = false;
        const auto respond = [&](AtMostOnce::Context& context) {
            is_left_alone = !context.is_keyed();
            if (is_left_alone) {
                call(context);
                return http::Response{detail::status_of(response), {}, {}};
            }
            run.begin();
            call(context);
            if (httplib_routes::is_streamed(response)) {
                context.mark_streamed_response();
            }
            return run.take();
        };
        detail::require_function(sender_of, "the sender_of function of protect()");
        const std::variant<Actor, Problem> sender = sender_of(request);
        if (std::holds_alternative<Actor>(sender)) {
            detail::require_function(handler, "the handler function of protect()");
        }
        http::Response result = once.handle(operation, sender, detail::from_httplib(request, once.header()), respond);
        if (!is_left_alone) {
            // Ignore a Range header, because httplib could answer it with a 416 although the handler has run.
            const_cast<httplib::Request&>(request).ranges.clear();
            run.send(std::move(result));
        }
    };
}

/// A temporary AtMostOnce would dangle. Keep it in a variable that outlives the server.
template <typename Function>
httplib::Server::Handler protect(const AtMostOnce&& once, Operation operation,
                                 std::function<std::variant<Actor, Problem>(const httplib::Request&)> sender_of,
                                 Function handler) = delete;

}  // namespace idempotency
