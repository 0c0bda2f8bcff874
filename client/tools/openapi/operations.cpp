// Finding the operations in a description.
#include "operations.hpp"

#include <strings.h>

#include <algorithm>
#include <charconv>

namespace openapi {
namespace {

bool same_header(std::string_view a, std::string_view b) {
    return a.size() == b.size() && strncasecmp(a.data(), b.data(), a.size()) == 0;
}

/// Adds the parameters of a list; one of the same name and place replaces what was there.
void add_parameters(std::vector<Parameter>& parameters, const Node& list) {
    for (const Node& node : list.elements()) {
        Parameter parameter{node["name"].text(), node["in"].text(), node["required"].boolean(false), node.place()};
        const auto known = std::ranges::find_if(parameters, [&](const Parameter& other) {
            return other.in == parameter.in &&
                   (parameter.in == "header" ? same_header(other.name, parameter.name) : other.name == parameter.name);
        });
        if (known != parameters.end()) {
            *known = std::move(parameter);
        } else {
            parameters.push_back(std::move(parameter));
        }
    }
}

/// The API keys in the query that a list of security requirements names.
std::vector<QueryKey> query_keys_of(const Node& requirements, const Node& schemes) {
    std::vector<QueryKey> keys;
    for (const Node& requirement : requirements.elements()) {
        for (const auto& [name, scopes] : requirement.members()) {
            const Node scheme = schemes[name];
            if (scheme["type"].text() == "apiKey" && scheme["in"].text() == "query") {
                keys.push_back({scheme["name"].text(), name, scopes.place()});
            }
        }
    }
    return keys;
}

std::size_t body_limit_of(const Node& node) {
    const std::string text = node.text();
    std::size_t limit = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), limit);
    if (node && (error != std::errc() || end != text.data() + text.size() || limit == 0)) {
        throw Unusable(node.place(), "x-body-limit must be a positive number of bytes");
    }
    return limit;
}

Node servers_of(const Node& root, const Node& item, const Node& operation) {
    for (const Node& servers : {operation["servers"], item["servers"]}) {
        if (servers && !(servers.is_list() && servers.elements().empty())) {
            return servers;
        }
    }
    return root["servers"];
}

ApiOperation operation_of(const Node& root, const std::string& method, const std::string& path, const Node& item,
                          const Node& node) {
    std::string upper = method;
    std::ranges::transform(upper, upper.begin(), [](unsigned char c) { return std::toupper(c); });
    ApiOperation operation{upper,
                           path,
                           node.place(),
                           node["operationId"].text(),
                           node["x-authz-action"].text(),
                           {},
                           node["requestBody"],
                           {},
                           servers_of(root, item, node),
                           options_of(root, item, node)};
    if (operation.action.empty()) {
        operation.action = operation.id;
    }
    add_parameters(operation.parameters, item["parameters"]);
    add_parameters(operation.parameters, node["parameters"]);
    operation.query_keys =
        query_keys_of(node["security"] ? node["security"] : root["security"], root["components"]["securitySchemes"]);
    for (const Parameter& parameter : operation.parameters) {
        if (parameter.in == "header" && parameter.is_named(operation.key_header())) {
            operation.keyed = true;
            operation.key_required = parameter.required;
        }
    }
    for (const auto& [status, response] : node["responses"].members()) {
        operation.responses.push_back({status, response});
    }
    if (const Node limit = node["x-body-limit"]) {
        if (node["x-idempotency"]["body_limit"]) {
            throw Unusable(limit.place(), "has both x-body-limit and body_limit in x-idempotency; keep one of them");
        }
        operation.options["body_limit"] = body_limit_of(limit);
    }
    return operation;
}

/// Notes when a description has no parameter Idempotency-Key at all. If it only reads, it needs none.
void mark_missing_key(std::vector<ApiOperation>& operations) {
    const auto has_key = [](const ApiOperation& operation) {
        const auto is_key = [&](const Parameter& parameter) { return parameter.is_named(operation.key_header()); };
        return std::ranges::any_of(operation.parameters, is_key);
    };
    const auto writes = [](const ApiOperation& operation) {
        static constexpr std::string_view methods[] = {"POST", "PUT", "PATCH", "DELETE"};
        return std::ranges::find(methods, operation.method) != std::end(methods);
    };
    const auto first = std::ranges::find_if(operations, writes);
    if (first != operations.end() && std::ranges::none_of(operations, has_key)) {
        first->first_without_key = true;
    }
}

}  // namespace

bool Parameter::is_named(std::string_view header) const { return same_header(name, header); }

Node ApiResponse::header(std::string_view name) const {
    for (const auto& [declared, header] : node["headers"].members()) {
        if (same_header(declared, name)) {
            return header;
        }
    }
    return node["headers"]["a header that is not declared"];
}

std::vector<ApiOperation> operations_of(Description& description) {
    std::vector<ApiOperation> operations;
    const Node root = description.root();
    for (const auto& [path, item] : root["paths"].members()) {
        for (const auto& [name, node] : item.members()) {
            static constexpr std::string_view methods[] = {"get",  "put",   "post",  "delete", "options",
                                                           "head", "patch", "trace", "query"};
            if (std::ranges::find(methods, name) != std::end(methods) && path.starts_with('/')) {
                operations.push_back(operation_of(root, name, path, item, node));
            }
        }
    }
    mark_missing_key(operations);
    return operations;
}

}  // namespace openapi
