// The rules for operations with an idempotency key.
#include "rules.hpp"

#include <algorithm>
#include <format>
#include <set>

namespace openapi {
namespace {

using Report = std::function<void(const Place&, const std::string&)>;

/// The media type without its parameters, in lower case.
std::string media_type(const std::string& declared) {
    std::string type = declared.substr(0, declared.find(';'));
    while (!type.empty() && type.back() == ' ') {
        type.pop_back();
    }
    std::ranges::transform(type, type.begin(), [](unsigned char c) { return std::tolower(c); });
    return type;
}

/// Whether a declared media type is application/json, or has the suffix +json (RFC 6839).
bool is_json(const std::string& declared) {
    const std::string type = media_type(declared);
    return type == "application/json" || type.ends_with("+json");
}

bool is_streaming(const std::string& type) {
    static const std::set<std::string> streaming{"text/event-stream",  "application/x-ndjson",
                                                 "application/ndjson", "application/json-seq",
                                                 "application/jsonl",  "multipart/x-mixed-replace"};
    return streaming.contains(type);
}

/// Whether `type` of a schema is integer, alone.
bool is_integer(const Node& schema) {
    const Node type = schema["type"];
    const std::vector<Node> types = type.elements();
    return type.text() == "integer" || (types.size() == 1 && types[0].text() == "integer");
}

/// The schema of the member "version", also inside allOf, anyOf and oneOf.
struct Version {
    bool required = false;
    bool integer = false;
};

/// @param known what was found already; a schema within itself adds nothing
// NOLINTNEXTLINE(misc-no-recursion): no deeper than the schemas that are there
Version version_in(const Node& schema, std::map<std::string, Version>& known) {
    if (!schema.is_map()) {
        return {};
    }
    if (const auto [seen, is_new] = known.emplace(schema.identity(), Version{}); !is_new) {
        return seen->second;
    }
    Version found;
    for (const Node& name : schema["required"].elements()) {
        found.required = found.required || name.text() == "version";
    }
    const Node version = schema["properties"]["version"];
    found.integer = is_integer(version) || std::ranges::any_of(version["allOf"].elements(), is_integer);
    for (const Node& part : schema["allOf"].elements()) {
        const Version of_part = version_in(part, known);
        found.required = found.required || of_part.required;
        found.integer = found.integer || of_part.integer;
    }
    for (const char* const alternatives : {"oneOf", "anyOf"}) {
        const std::vector<Node> parts = schema[alternatives].elements();
        Version of_all{!parts.empty(), !parts.empty()};
        for (const Node& part : parts) {
            const Version of_part = version_in(part, known);
            of_all.required = of_all.required && of_part.required;
            of_all.integer = of_all.integer && of_part.integer;
        }
        found.required = found.required || of_all.required;
        found.integer = found.integer || of_all.integer;
    }
    known[schema.identity()] = found;
    return found;
}

/// Whether a JSON body of the response has a required integer "version".
bool has_version(const ApiResponse& response) {
    std::map<std::string, Version> known;
    return std::ranges::any_of(response.node["content"].members(), [&](const auto& member) {
        const auto& [type, content] = member;
        const Version version = is_json(type) ? version_in(content["schema"], known) : Version{};
        return version.required && version.integer;
    });
}

void key_in_header(const ApiOperation& operation, const Report& report) {
    for (const Parameter& parameter : operation.parameters) {
        if (!operation.keyed && parameter.is_named(operation.key_header())) {
            report(parameter.place, "has the parameter " + parameter.name + " with \"in: " + parameter.in +
                                        R"(", so the key is ignored and retries run again; write "in: header")");
        } else if (!operation.keyed && parameter.is_named(usual_key_header)) {
            report(parameter.place, std::format("has the parameter {}, but x-idempotency names the header {}, so the"
                                                " key is ignored and retries run again; rename the parameter",
                                                parameter.name, operation.key_header()));
        }
    }
}

void some_key(const ApiOperation& operation, const Report& report) {
    if (operation.first_without_key) {
        report(operation.place,
               std::format("and all others have no header parameter {}; add it where a retry must not run again",
                           operation.key_header()));
    }
}

void no_query(const ApiOperation& operation, const Report& report) {
    if (operation.options.value("allows_query", false)) {
        return;
    }
    for (const Parameter& parameter : operation.parameters) {
        if (operation.keyed && parameter.in == "query") {
            report(parameter.place, "has the query parameter \"" + parameter.name +
                                        "\", which a keyed operation refuses; move it into the path or the body");
        }
    }
    for (const QueryKey& key : operation.query_keys) {
        if (operation.keyed) {
            report(key.place, "takes the API key \"" + key.name + "\" of the security scheme " + key.scheme +
                                  " in the query, which a keyed operation refuses; use a header");
        }
    }
}

void json_body(const ApiOperation& operation, const Report& report) {
    if (operation.options.value("upload", false)) {
        return;
    }
    for (const auto& [type, content] : operation.body["content"].members()) {
        if (operation.keyed && !is_json(type)) {
            report(content.place(),
                   "takes a request body of " + type + "; keyed operations take application/json only");
        }
    }
}

void json_response(const ApiOperation& operation, const Report& report) {
    if (operation.options.value("binary", false)) {
        return;
    }
    for (const ApiResponse& response : operation.responses) {
        for (const auto& [type, content] : response.node["content"].members()) {
            if (operation.keyed && response.success() && !is_json(type)) {
                report(content.place(), "responds " + response.status + " with " + type +
                                            ", which is not JSON; respond with application/json or nothing");
            }
        }
    }
}

void etag_version(const ApiOperation& operation, const Report& report) {
    for (const ApiResponse& response : operation.responses) {
        if (!operation.keyed || !response.success() || !response.header("ETag")) {
            continue;
        }
        if (!has_version(response)) {
            report(response.header("ETag").place(), "declares ETag on " + response.status +
                                                        " but its schema has no required integer \"version\","
                                                        " from which a replay takes the ETag; add it");
        }
    }
}

void conflict_declared(const ApiOperation& operation, const Report& report) {
    const auto declares = [&](const char* status) {
        return std::ranges::any_of(operation.responses, [&](const ApiResponse& response) {
            return response.status == status || response.status == "4XX";
        });
    };
    for (const char* const status : {"409", "422"}) {
        if (operation.keyed && !declares(status)) {
            const std::string why = std::string(status) == "409" ? "while the first request runs" : "for a reused key";
            report(operation.place,
                   "does not declare " + std::string(status) + ", the response " + why + "; declare it");
        }
    }
}

void replay_header(const ApiOperation& operation, const Report& report) {
    for (const ApiResponse& response : operation.responses) {
        if (operation.keyed && response.success() && !response.header("Idempotent-Replay")) {
            report(response.node.place(), "does not declare the header Idempotent-Replay on " + response.status +
                                              ", by which a client tells a replay; declare it");
        }
    }
}

void safe_with_key(const ApiOperation& operation, const Report& report) {
    if (operation.keyed && (operation.method == "GET" || operation.method == "HEAD")) {
        report(operation.place, "has no effect to protect; drop the parameter " + operation.key_header());
    }
}

void no_streaming(const ApiOperation& operation, const Report& report) {
    for (const ApiResponse& response : operation.responses) {
        for (const auto& [type, content] : response.node["content"].members()) {
            if (operation.keyed && is_streaming(media_type(type))) {
                report(content.place(),
                       "streams " + type + " on " + response.status + "; a response that is stored must be whole");
            }
        }
    }
}

void action_named(const ApiOperation& operation, const Report& report) {
    if (operation.keyed && operation.action.empty()) {
        report(operation.place, "has neither x-authz-action nor operationId, which name it in the table; add one");
    }
}

}  // namespace

const std::vector<Rule>& rules() {
    static const std::vector<Rule> all{
        {"key-in-header", Severity::error, "The parameter Idempotency-Key is in the header.", key_in_header},
        {"keyed-no-query", Severity::error, "A keyed operation has no query parameters or API keys.", no_query},
        {"keyed-json-body", Severity::error, "A keyed operation takes no body, or JSON.", json_body},
        {"keyed-json-response", Severity::error, "A keyed operation responds 2xx with JSON, or nothing.",
         json_response},
        {"keyed-etag-version", Severity::error, "A 2xx with ETag has a schema with a required integer version.",
         etag_version},
        {"keyed-action", Severity::error, "A keyed operation has a name.", action_named},
        {"keyed-conflict", Severity::warning, "A keyed operation declares 409 and 422.", conflict_declared},
        {"keyed-replay-header", Severity::warning, "A 2xx of a keyed operation declares Idempotent-Replay.",
         replay_header},
        {"some-key", Severity::warning, "Some operation is keyed, if any of them writes.", some_key},
        {"safe-with-key", Severity::warning, "GET and HEAD are not keyed.", safe_with_key},
        {"keyed-streaming", Severity::warning, "A keyed operation does not stream.", no_streaming},
    };
    return all;
}

std::vector<Finding> check(const std::vector<ApiOperation>& operations,
                           const std::map<std::string, Severity>& severities) {
    std::vector<Finding> findings;
    for (const ApiOperation& operation : operations) {
        for (const Rule& rule : rules()) {
            const auto set = severities.find(std::string(rule.name));
            const Severity severity = set != severities.end() ? set->second : rule.severity;
            if (severity != Severity::off) {
                rule.check(operation, [&](const Place& place, const std::string& message) {
                    findings.push_back({place, operation.method, operation.path, rule.name, severity, message});
                });
            }
        }
    }
    return findings;
}

}  // namespace openapi
