// The batch has no key and runs no statement, so it holds no connection. Each item borrows one, and commits by itself.
#include "batch.hpp"

#include <cstddef>
#include <nlohmann/json.hpp>
#include <string>

#include "orders.hpp"

namespace orders {
namespace {

constexpr std::size_t most_items = 100;

/// @throws nlohmann::json::exception if the body is not a list of items
std::vector<http::Request> items_in(const http::Request& batch, const std::string& key_header,
                                    const std::string& correlation_id) {
    std::vector<http::Request> requests;
    for (const auto& item : nlohmann::json::parse(batch.body).get<std::vector<nlohmann::json>>()) {
        http::Request request{item.at("method"), item.at("path"), {}, item.contains("body") ? item["body"].dump() : ""};
        request.headers.set(key_header, item.at("key"));
        request.headers.set("Content-Type", "application/json");
        request.headers.set("Correlation-Id", correlation_id);
        if (item.contains("if_match")) {
            request.headers.set("If-Match", item["if_match"]);
        }
        requests.push_back(std::move(request));
    }
    return requests;
}

http::Response run_item(const idempotency::Stage& stage, const std::vector<Route>& routes, http::Request& item,
                        const idempotency::Actor& sender) {
    for (const Route& route : routes) {
        // A route that ignores keys would write again each time that the batch is retried.
        if (route.entry.operation.keyed && route.entry.match(item)) {
            return stage.handle(
                route.entry.operation, [&](const http::Request&) { return sender; }, item, route.handler);
        }
    }
    return stage.refuse(item, {404, "not_found", "No keyed operation has this method and path."});
}

}  // namespace

http::Response handle_batch(const idempotency::Stage& stage, const std::vector<Route>& routes,
                            const http::Request& request, Context& context) {
    std::vector<http::Request> items;
    try {
        items = items_in(request, stage.header(), context.correlation_id());
    } catch (const nlohmann::json::exception&) {
        return context.invalid("#", "Must be an array of objects, each with the texts key, method and path.");
    }
    if (items.size() > most_items) {
        return context.invalid("#", "Must have at most 100 items.");
    }
    auto results = nlohmann::json::array();
    for (http::Request& item : items) {
        const http::Response response = run_item(stage, routes, item, context.actor());
        nlohmann::json result{{"status", response.status},
                              {"replay", response.headers.get("Idempotent-Replay").has_value()}};
        if (!response.body.empty()) {
            result["body"] = nlohmann::json::parse(response.body);
        }
        results.push_back(std::move(result));
    }
    return http::Response::json(200, results.dump());
}

}  // namespace orders
