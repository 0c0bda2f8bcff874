// The response to an HTTP request whose handler does not run: a replay or a refusal.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "http/http_response.hpp"
#include "idempotency/core/key.hpp"
#include "keys/begin.hpp"

namespace idempotency {

/// Whether the client has sent the text that a missing variable turns into, such as "undefined". All of its requests
/// would share that key. Rows of format 5 and earlier can have such a key, which stays valid while it is stored.
/// @param value the value of the header Idempotency-Key
[[nodiscard]] bool is_new_placeholder(Oid function, const Uuid& principal_id, const Uuid& key, std::string_view value);

/// The 400 for a missing or malformed key, or for a placeholder.
/// @param value the value of the header Idempotency-Key, or empty if there is none
[[nodiscard]] HttpResponse invalid_key(std::string_view value, KeyFormat format, std::string_view correlation_id);
[[nodiscard]] HttpResponse key_reuse(std::string_view correlation_id);
[[nodiscard]] HttpResponse unknown_principal(std::string_view correlation_id);

/// @param retry_after in seconds
[[nodiscard]] HttpResponse request_in_progress(std::string_view correlation_id, int retry_after = 1);

/// The 409 request_in_progress with the member running_ms, the age of the running attempt. It goes with the reply
/// "wait", after which a library with own commits may wait for that attempt before it sends this response.
[[nodiscard]] HttpResponse attempt_in_progress(std::int64_t running_ms, std::string_view correlation_id);

/// The 409 request_in_progress with the member age_ms. It goes with the reply "send", but allows a library to wait for
/// the attempt, although that is older than the wait limit.
[[nodiscard]] HttpResponse slow_attempt_in_progress(std::int64_t age_ms, int retry_after,
                                                    std::string_view correlation_id);

// Two refusals for a request whose first attempt has committed a write but left no response to replay. The first is for
// an attempt that failed or never ended, the second for one that finished with a response that we could not store.
[[nodiscard]] HttpResponse outcome_unknown(std::optional<int> first_status, std::string_view correlation_id);
[[nodiscard]] HttpResponse response_not_kept(std::optional<int> first_status, std::string_view correlation_id);

/// The 409 outcome_unknown for a key whose fingerprint or response is under a secret that the caller lacks. A 422 would
/// make the client take a new key, although its request may have been the first one.
[[nodiscard]] HttpResponse other_secret(std::string_view correlation_id);

/// Replaces a sealed response with other_secret(), for a caller that would send the sealed bytes to its client.
[[nodiscard]] HttpResponse unless_sealed(HttpResponse response, std::string_view correlation_id);

/// The replay or the refusal for the outcome of a claim.
/// @return nothing if the claim has succeeded, so that the handler has to run
[[nodiscard]] std::optional<HttpResponse> response_to(const Claim& claim, std::string_view location,
                                                      std::string_view correlation_id);

/// Whether a claim has failed because its principal does not exist.
[[nodiscard]] bool is_about_principal(const pg::ServerError& error);

}  // namespace idempotency
