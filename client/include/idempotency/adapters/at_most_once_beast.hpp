// Puts AtMostOnce around the existing handlers of a service on Boost.Beast:
//
//     auto response = idempotency::protect(once, {.action = "orders.create"}, sender, request,
//                                          [&] { return post_order(request); });
#pragma once

#include <concepts>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "detail/beast/messages.hpp"
#include "detail/require_function.hpp"
#include "idempotency/at_most_once.hpp"

namespace idempotency {

/// Responds to a request that you have read, as AtMostOnce::handle does. It holds its thread until the response is
/// stored, even while a retry waits for the first request, so use it only for synchronous handlers, off the event loop.
///
/// Do not wait for a coroutine in the handler. If that coroutine needs a thread of the pool that calls protect(), a few
/// concurrent requests deadlock the service. For coroutines, copy client/examples/at_most_once_asio.hpp instead.
///
/// @param handler returns a response with a string_body, and can take an AtMostOnce::Context&
/// @return the response to write. For a request without a key, that is the handler's response, untouched.
/// @throws the exception of the handler
template <typename Function>
[[nodiscard]] boost::beast::http::response<boost::beast::http::string_body> protect(
    const AtMostOnce& once, const Operation& operation, const std::variant<Actor, Problem>& sender,
    const boost::beast::http::request<boost::beast::http::string_body>& request, Function handler) {
    if (std::holds_alternative<Actor>(sender)) {
        detail::require_function(handler, "the handler function of protect()");
    }
    // The handler may move from the request, so we copy its headers, which we need to build the response.
    const detail::BeastRequest head(request.base());
    std::optional<detail::BeastResponse> own;
    bool is_left_alone = false;
    const auto run = [&](AtMostOnce::Context& context) {
        if constexpr (std::invocable<Function&>) {
            own = handler();
        } else {
            own = handler(context);
        }
        http::Response translated{static_cast<int>(own->result_int()), {}, {}};
        is_left_alone = !context.is_keyed();
        if (!is_left_alone) {
            translated.body = std::move(own->body());
            for (const auto& field : *own) {
                translated.headers.add(std::string(field.name_string()), std::string(field.value()));
            }
        }
        return translated;
    };
    const bool needs_body = request.count(once.header()) > 0;
    const http::Response result = once.handle(operation, sender, detail::from_beast(needs_body ? request : head), run);
    if (is_left_alone) {
        return *std::move(own);
    }
    detail::BeastResponse response = detail::to_beast(head, result);
    if (own && !own->keep_alive()) {
        response.keep_alive(false);
    }
    return response;
}

}  // namespace idempotency
