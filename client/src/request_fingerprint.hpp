// The fingerprint of an HTTP request.
// Called by the stage.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "core/fingerprint.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// The body of an upload without its boundary, which is another one in each request. Nothing for other bodies.
[[nodiscard]] std::optional<std::string> without_boundary(const http::Request& request);

/// @param body takes the place of the request's own
/// @throws std::bad_alloc
[[nodiscard]] Fingerprint fingerprint_of(const http::Request& request, std::string_view body);

}  // namespace idempotency
