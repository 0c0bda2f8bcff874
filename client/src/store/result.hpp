// What the rows of idempotency_open and idempotency_close mean.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "idempotency/core/uuid.hpp"
#include "idempotency/http.hpp"
#include "idempotency/service.hpp"
#include "installation.hpp"

namespace idempotency::store {

/// The column `next`: what PostgreSQL tells the library to do. docs/protocol.md describes each value.
enum class Instruction : std::uint8_t {
    run,
    send,
    wait,
    skip,
    commit_and_again,
    committed,
    commit,
    undo,
    again,
    stored,
    watch
};

/// The row of idempotency_open and idempotency_close.
struct Result {
    Instruction next = Instruction::send;
    std::optional<int> status;
    std::optional<std::string> headers;  ///< JSON
    std::optional<std::string> body;
    std::optional<std::string> claim;  ///< JSON
    /// After idempotency_open: PostgreSQL ends the session if the transaction is idle for this long. 0: no limit.
    std::chrono::milliseconds idle_limit{0};
};

[[nodiscard]] Result result_in(const Installation& installation, protocol::Values row);

/// Whether idempotency_open has refused the key because a different request has used it. We look at the problem's code,
/// because a setting can change its status.
[[nodiscard]] bool is_reuse(const Result& result);

/// Whether the reply is the 409 for a key whose row has another secret, or is not sealed as it should be.
[[nodiscard]] bool is_refused_for_secret(const Result& result);

/// The key's stored fingerprint, if idempotency_open has refused the request because another secret, or none, has made
/// that fingerprint.
[[nodiscard]] std::optional<std::string> fingerprint_of_other_secret(const Result& result);

/// Whether idempotency_open has returned the refusal request_in_progress, as it does when its wait for the key's lock
/// has timed out. It is false if Result::next tells the library to pause and call again.
[[nodiscard]] bool has_waited_in_vain(const Result& result);

/// The age of the attempt that idempotency_open tells us to wait for.
[[nodiscard]] std::chrono::milliseconds age_of_attempt(const Result& result);

/// The age in a request_in_progress that allows us to wait, although the attempt is older than the wait limit.
[[nodiscard]] std::optional<std::chrono::milliseconds> age_of_slow_attempt(const Result& result);

/// Returns a text for the log with the principal and the key of a claim, as an operator passes them to
/// idempotency_resolve. The text never contains a guest's id, which is a secret.
[[nodiscard]] std::string name_of_key(const std::string& claim);

/// Whether the claim says that an earlier attempt has finished steps of its request.
[[nodiscard]] bool has_steps(const std::string& claim);

/// The key of the step that has this claim.
[[nodiscard]] std::optional<Uuid> key_of_step(const std::string& claim);

/// Replaces the response's body with the stored body, which jsonb may have respaced. Removes Content-Length, which may
/// no longer be right.
void replace_body(http::Response& response, std::string stored);

/// Copies the headers of a Result into `response`, replacing those with the same name. If the Result has a body, that
/// body replaces the response's.
void apply(Result result, http::Response& response);

[[nodiscard]] http::Response response_in(Result result);

using Headers = std::multimap<std::string, std::string>;
/// Parses the headers that PostgreSQL has returned, a JSON object with a value or an array of values for each name.
/// @return a reference that is valid until the next call in this thread
[[nodiscard]] const Headers& headers_in(std::string_view text);

}  // namespace idempotency::store
