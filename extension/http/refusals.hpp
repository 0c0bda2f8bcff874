// The response to an HTTP request whose operation does not run: a replay, or a problem with its key.
// Used by request, open and close.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "begin.hpp"
#include "core/key.hpp"
#include "http/http_response.hpp"

namespace idempotency {

/// @param value of the header, empty if there is none
[[nodiscard]] HttpResponse invalid_key(std::string_view value, KeyFormat format, std::string_view correlation_id);
[[nodiscard]] HttpResponse key_reuse(std::string_view correlation_id);
[[nodiscard]] HttpResponse unknown_principal(std::string_view correlation_id);

/// @param retry_after in seconds
[[nodiscard]] HttpResponse request_in_progress(std::string_view correlation_id, int retry_after = 1);

/// The problem request_in_progress for a library that may wait. It says how old the other attempt is.
[[nodiscard]] HttpResponse attempt_in_progress(std::int64_t running_ms, std::string_view correlation_id);

// The first request has committed a write of its own, and there is no response to replay.
[[nodiscard]] HttpResponse outcome_unknown(std::optional<int> first_status, std::string_view correlation_id);
[[nodiscard]] HttpResponse response_not_kept(std::optional<int> first_status, std::string_view correlation_id);

/// @return nothing to run the operation
[[nodiscard]] std::optional<HttpResponse> response_to(const Claim& claim, std::string_view location,
                                                      std::string_view correlation_id);

/// Whether a claim has failed because its principal does not exist.
[[nodiscard]] bool is_about_principal(const pg::ServerError& error);

}  // namespace idempotency
