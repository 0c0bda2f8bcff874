// The events that the stage reports, for logs and metrics.
// Implement it, or use the adapter for prometheus-cpp.
#pragma once

#include <chrono>
#include <cstdio>
#include <optional>
#include <string>
#include <string_view>

#include "idempotency/core/export.hpp"
#include "idempotency/core/uuid.hpp"

namespace idempotency {

/// One thing that happened to a request. It names the request by its principal, key and correlation id, and has no other
/// value of the request unless you set StageOptions::log_messages. Its texts are valid only while observe() runs.
struct Event {
    /// What has happened.
    enum class Kind {
        started,     ///< the key is new: the handler runs
        replayed,    ///< a retry got the stored response
        refused,     ///< 400, 401, 409 or 422 because of the key; `detail` is the problem's code
        stored,      ///< the response was stored and committed
        not_stored,  ///< the response is not final: the next request with the key runs
        retried,     ///< the attempt failed with `detail`, an SQLSTATE, and a new one begins
        in_doubt,    ///< the connection was lost during COMMIT
        failed,      ///< the client got 500 or 503 because of `detail`, or see the two constants below
    };

    /// The `detail` of `failed` when a request leaves a key that a person has to settle, and of `refused` for its retries.
    static constexpr std::string_view outcome_unknown = "outcome_unknown";
    /// The `detail` of `failed` when a key was settled or lost while its handler ran, so its rows need a check.
    static constexpr std::string_view lost_key = "lost_key";

    Kind kind;                                     ///< what has happened
    std::string_view action;                       ///< of the operation
    int status = 0;                                ///< of the response, if there is one
    std::string_view detail = {};                  ///< a reason, for the person who fixes it
    std::chrono::nanoseconds claim_duration = {};  ///< how long the claim took, the wait for a first request included
    std::string_view correlation_id = {};  ///< clients see it in the header Correlation-Id and in each problem document
    std::optional<Uuid> principal_id = {};  ///< the owner of the key; nothing for an anonymous request
    /// The header Idempotency-Key as the client sent it, so escape it in a log. It is empty if the request runs without a key.
    std::string_view key = {};
};

/// Gets every event. Called from the thread of the request, so it must be thread-safe and quick. The request goes on if it throws.
class IDEMPOTENCY_EXPORT Observer {
public:
    virtual ~Observer() = default;

    /// Writes failures to standard error, one line each. Override it to log in your own way.
    virtual void observe(const Event& event) {
        const bool goes_to_warn = event.detail == Event::outcome_unknown || event.detail == Event::lost_key;
        if (event.kind == Event::Kind::failed && !goes_to_warn) {
            std::fprintf(stderr, "%.*s: %.*s (correlation id %.*s)\n", static_cast<int>(event.action.size()),
                         event.action.data(), static_cast<int>(event.detail.size()), event.detail.data(),
                         static_cast<int>(event.correlation_id.size()), event.correlation_id.data());
        }
    }

    /// Gets a fault in the application that does not stop a request, once per operation. Writes it to standard error.
    /// Also gets each unknown outcome and lost key, with the principal and the key that idempotency_resolve takes.
    /// And it gets the cause of each new attempt after a lost, silent or read-only connection.
    /// @param text says what to change
    virtual void warn(std::string_view action, std::string_view text) {
        std::fprintf(stderr, "%.*s: %.*s\n", static_cast<int>(action.size()), action.data(),
                     static_cast<int>(text.size()), text.data());
    }
};

}  // namespace idempotency
