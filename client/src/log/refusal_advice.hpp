// What the log tells the operator about a response. The response itself speaks only to the client.
#pragma once

#include <optional>
#include <string>

#include "idempotency/http.hpp"

namespace idempotency {

/// Returns the advice to log for `refusal`, a problem document from idempotency_open or idempotency_close. There is
/// advice only if an option can prevent the refusal.
/// @param marks_first whether the key got its mark before the handler ran, and not with a write
/// @param principals  the name of that table, as the log shows it
[[nodiscard]] std::optional<std::string> advice_for(const http::Response& refusal, bool marks_first,
                                                    const std::string& principals);

/// The member `code` of a problem document, or an empty string for any other response.
[[nodiscard]] std::string code_of(const http::Response& refusal);

/// Whether the response suggests that the handler has written something. A page with a form does not, because it
/// usually asks the user to correct the input.
[[nodiscard]] bool claims_success(const http::Response& response);

}  // namespace idempotency
