// The routes of the orders server, and the response if there is none. They are the same on every HTTP library.
// Used by main.cpp and by the two servers.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "idempotency/stage.hpp"

namespace orders {

/// An operation of the description, and the code that carries it out.
struct Route {
    idempotency::Route entry;
    idempotency::Handler handler;
};

class Routes {
public:
    /// @param demo the header Demo-Behaviour steers POST /api/v1/orders
    Routes(const idempotency::Stage& stage, bool demo);

    [[nodiscard]] const std::vector<Route>& all() const noexcept { return routes_; }
    /// The methods of a path as the header Allow lists them; empty for an unknown path.
    [[nodiscard]] std::string allowed(std::string_view path) const;

private:
    std::vector<Route> routes_;
};

/// The response to a request without a route: 405 with the methods of the path, 404, or another status that the HTTP library gave.
[[nodiscard]] idempotency::Problem refusal(const Routes& routes, std::string_view request_path, int status);

}  // namespace orders
