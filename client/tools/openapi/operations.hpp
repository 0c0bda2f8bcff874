// The operations of a description, as the stage and the rules want to know them.
#pragma once

#include <string>
#include <vector>

#include "description.hpp"
#include "options.hpp"

namespace openapi {

inline constexpr const char* usual_key_header = "Idempotency-Key";

struct Parameter {
    std::string name;
    std::string in;  ///< query, header, path or cookie
    bool required = false;
    Place place;

    /// Whether it has the name of this header, wherever it is.
    [[nodiscard]] bool is_named(std::string_view header) const;
};

/// An API key that clients send in the query.
struct QueryKey {
    std::string name;
    std::string scheme;
    Place place;
};

struct ApiResponse {
    std::string status;  ///< "201", "2XX" or "default"
    Node node;

    [[nodiscard]] bool success() const { return status.starts_with('2'); }
    /// The header of this name, compared without case; a missing node when it is not declared.
    [[nodiscard]] Node header(std::string_view name) const;
};

struct ApiOperation {
    std::string method;  ///< upper case
    std::string path;    ///< the template
    Place place;
    std::string id;      ///< operationId
    std::string action;  ///< x-authz-action, else the operationId
    std::vector<Parameter> parameters;
    Node body;
    std::vector<ApiResponse> responses;
    Node servers;     ///< its own, else those of its path, else those of the description
    Options options;  ///< from x-idempotency and x-body-limit
    bool keyed = false;
    bool key_required = false;
    /// No operation has a parameter Idempotency-Key, and this is the first that writes.
    bool first_without_key = false;
    std::vector<QueryKey> query_keys{};

    [[nodiscard]] std::string key_header() const { return options.value("header", usual_key_header); }
    /// The path that requests have, once derive_urls has found its prefix.
    [[nodiscard]] std::string full_path() const { return options.value("prefix", "") + path; }
};

/// @throws Unusable
[[nodiscard]] std::vector<ApiOperation> operations_of(Description& description);

}  // namespace openapi
