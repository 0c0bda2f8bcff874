// What the log tells the operator about a response. The response itself speaks only to the client.
#pragma once

#include <optional>
#include <string_view>

#include "idempotency/http.hpp"

namespace idempotency {

/// The option that prevents this problem of idempotency_open or idempotency_close, if there is one.
/// @param marks_first whether the key got its mark before the handler ran, and not with a write
[[nodiscard]] std::optional<std::string_view> advice_for(const http::Response& refusal, bool marks_first);

/// Whether the handler has probably written something. A page with a form usually asks the user to correct it.
[[nodiscard]] bool claims_success(const http::Response& response);

}  // namespace idempotency
