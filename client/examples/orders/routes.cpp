// The routes of the orders server.
// Called by main.cpp and by the two servers.
#include "routes.hpp"

#include <algorithm>

#include "operations.hpp"
#include "orders.hpp"

namespace orders {

namespace {

/// {id} at the end of a path stands for one segment.
bool matches(std::string_view pattern, std::string_view path) {
    if (!pattern.ends_with("{id}")) {
        return pattern == path;
    }
    const std::size_t folder = pattern.size() - 4;
    return path.size() > folder && path.starts_with(pattern.substr(0, folder)) &&
           path.find('/', folder) == std::string_view::npos;
}

}  // namespace

Routes::Routes(bool demo)
    : routes_{
          {operations::list_orders, handle_list_orders},
          {operations::create_order,
           [demo](const auto& request, auto& context) { return handle_create_order(request, context, demo); }},
          {operations::replace_order, handle_replace_order},
          {operations::delete_order, handle_delete_order},
          {operations::create_token, handle_create_token},
          {operations::create_note, handle_create_note},
      } {
    for (Route& route : routes_) {
        route.entry.operation.redirects = false;  // the contract of this API rolls back after every 3xx
    }
}

const Route* Routes::match(std::string_view method, std::string_view path) const {
    const auto found = std::ranges::find_if(routes_, [&](const Route& route) {
        return route.entry.method == (method == "HEAD" ? "GET" : method) && matches(route.entry.path, path);
    });
    return found != routes_.end() ? &*found : nullptr;
}

std::string Routes::allowed(std::string_view path) const {
    if (path == "/health" || path == "/metrics") {
        return "GET, HEAD";  // the servers handle them without the stage
    }
    std::string methods;
    for (const char* const method : {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}) {
        if (match(method, path)) {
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
