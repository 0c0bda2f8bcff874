// The routes of the orders server.
// Called by main.cpp and by the two servers.
#include "routes.hpp"

#include <algorithm>
#include <functional>

#include "batch.hpp"
#include "operations.hpp"
#include "orders.hpp"

namespace orders {

Routes::Routes(const idempotency::Stage& stage, bool demo)
    : routes_{
          {operations::list_orders, handle_list_orders},
          {operations::create_order,
           [demo](const auto& request, auto& context) { return handle_create_order(request, context, demo); }},
          {operations::replace_order, handle_replace_order},
          {operations::delete_order, handle_delete_order},
          {operations::create_token, handle_create_token},
          {operations::create_note, handle_create_note},
      } {
    const std::vector<Route> items = routes_;
    routes_.push_back({operations::run_batch, std::bind_front(handle_batch, std::cref(stage), items)});
}

std::string Routes::allowed(std::string_view path) const {
    if (path == "/health" || path == "/metrics") {
        return "GET, HEAD";  // the servers handle them without the stage
    }
    std::string methods;
    for (const char* const method : {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}) {
        http::Request request{method, std::string(path), {}, {}};
        if (std::ranges::any_of(routes_, [&](const Route& route) { return route.entry.match(request); })) {
            methods += (methods.empty() ? "" : ", ") + std::string(method);
        }
    }
    return methods;
}

idempotency::Problem refusal(const Routes& routes, std::string_view request_path, int status) {
    if (const std::string allowed = status == 404 ? routes.allowed(request_path) : ""; !allowed.empty()) {
        idempotency::Problem problem{405, "method_not_allowed", "This path has no such method."};
        problem.headers.set("Allow", allowed);
        return problem;
    }
    switch (status) {
        case 404:
            return {404, "not_found", "There is nothing at this path."};
        case 413:
            return {413, "content_too_large", "The body may have " + std::to_string(body_limit) + " bytes at most."};
        default:
            return {status, "bad_request", "The request could not be read."};
    }
}

}  // namespace orders
