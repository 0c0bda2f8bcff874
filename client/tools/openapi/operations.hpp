// The operations of a description, as the stage and the rules want to know them.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "description.hpp"

namespace openapi {

struct Parameter {
    std::string name;
    std::string in;  ///< query, header, path or cookie
    bool required = false;
    Place place;

    /// Whether it is called Idempotency-Key, wherever it is.
    [[nodiscard]] bool named_as_key() const;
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
    bool keyed = false;
    bool key_required = false;
    /// No operation has a parameter Idempotency-Key, and this is the first that writes.
    bool first_without_key = false;
    std::vector<QueryKey> query_keys{};
    std::size_t body_limit = 0;  ///< x-body-limit, bytes; 0: not given
};

/// @throws Unusable
[[nodiscard]] std::vector<ApiOperation> operations_of(Description& description);

}  // namespace openapi
