// The URLs that follow from a description: the prefix of each path, and the Location of a new resource.
#pragma once

#include <vector>

#include "operations.hpp"

namespace openapi {

/// Sets the options prefix and location from the servers and links, unless x-idempotency has set them.
/// @throws Unusable if the servers of an operation do not tell its prefix
void derive_urls(std::vector<ApiOperation>& operations);

}  // namespace openapi
