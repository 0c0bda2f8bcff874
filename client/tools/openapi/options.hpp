// The member x-idempotency, in which a description states the options of its operations.
#pragma once

#include <nlohmann/json.hpp>

#include "description.hpp"

namespace openapi {

/// A JSON object with the options that are set, by their names.
using Options = nlohmann::ordered_json;

/// The options of an operation. Its own replace those of its path, which replace those at the top of the description.
/// @throws Unusable for an unknown option or a wrong value
[[nodiscard]] Options options_of(const Node& root, const Node& path_item, const Node& operation);

/// The options that are members of idempotency::Operation, in the order that its designated initializers need.
[[nodiscard]] Options members_of_operation(const Options& options);

}  // namespace openapi
