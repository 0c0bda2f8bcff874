// Reads a path's prefix from `servers`, and a Location from the link `self`.
#include "urls.hpp"

#include <algorithm>
#include <format>
#include <optional>

#include "core/text.hpp"

namespace openapi {
namespace {

[[noreturn]] void ask_for_prefix(const Node& node, std::string_view reason) {
    throw Unusable(node.place(), std::format("{}; state the prefix of the paths, as in x-idempotency: "
                                             "{{prefix: /api/v1}}, or {{prefix: \"\"}} for none",
                                             reason));
}

/// Fills in each {name} of a URL.
std::string filled_in(const std::string& url, const std::string& name, const std::string& value) {
    return idempotency::with_each_replaced(url, std::format("{{{}}}", name), value);
}

/// The path of a server's URL, with the defaults of its variables and without a final slash.
std::string path_of_server(const Node& server) {
    std::string url = server["url"].text();
    for (const auto& [name, variable] : server["variables"].members()) {
        if (variable["default"]) {
            url = filled_in(url, name, variable["default"].text());
        }
    }
    std::string path = url;
    if (const auto slashes = url.find("//"); slashes != std::string::npos && slashes == url.find('/')) {
        path.erase(0, url.find('/', slashes + 2));  // the scheme and the host
    }
    // A URL such as "v1" is relative to the place where the description is served, which we do not know.
    const bool is_relative = !path.empty() && !path.starts_with('/');
    const bool is_malformed = path.contains("//") || path.find_first_of("{?#") != std::string::npos;
    if (!server["url"].is_scalar() || is_relative || is_malformed) {
        ask_for_prefix(server, std::format("the server's url \"{}\" does not tell its whole path", url));
    }
    return path.substr(0, path.find_last_not_of('/') + 1);
}

std::string prefix_of(const Node& servers) {
    if (servers && !servers.is_list()) {
        ask_for_prefix(servers, "servers is not a list");
    }
    std::optional<std::string> prefix;
    for (const Node& server : servers.elements()) {
        const std::string path = path_of_server(server);
        if (prefix && *prefix != path) {
            ask_for_prefix(server, std::format(R"(the servers have different paths, "{}" and "{}")", *prefix, path));
        }
        prefix = path;
    }
    return prefix.value_or("");
}

/// The URL of a link, if it needs nothing but the id in the response, because the stage fills in nothing else.
std::optional<std::string> url_of_link(const Node& link, const std::vector<ApiOperation>& operations) {
    const auto parameters = link["parameters"].members();
    const auto target = std::ranges::find(operations, link["operationId"].text(), &ApiOperation::id);
    if (target == operations.end() || target->id.empty() || link["server"] || parameters.size() != 1) {
        return std::nullopt;
    }
    const auto& [qualified, value] = parameters.front();
    const std::string name = qualified.starts_with("path.") ? qualified.substr(qualified.find('.') + 1) : qualified;
    const std::string path = target->full_path();
    const bool is_filled = path.contains('{') && !filled_in(path, name, "").contains('{');
    if (value.text() != "$response.body#/id" || !is_filled) {
        return std::nullopt;
    }
    return filled_in(path, name, "{resource_id}");
}

}  // namespace

void derive_urls(std::vector<ApiOperation>& operations) {
    for (ApiOperation& operation : operations) {
        if (!operation.options.contains("prefix")) {
            operation.options["prefix"] = prefix_of(operation.servers);
        }
    }
    for (ApiOperation& operation : operations) {
        const auto created = std::ranges::find(operation.responses, "201", &ApiResponse::status);
        if (created == operation.responses.end() || !created->header("Location")) {
            continue;
        }
        if (const auto url = url_of_link(created->node["links"]["self"], operations)) {
            operation.options.emplace("location", *url);  // a stated location stays
        }
    }
}

}  // namespace openapi
