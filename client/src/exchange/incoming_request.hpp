// IncomingRequest holds the facts about one HTTP request: its sender, its key, and the ids for the log.
// protocol::Exchange and own_commits::Exchange both use it.
#pragma once

#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "idempotency/context.hpp"
#include "idempotency/error.hpp"
#include "sealing/sealed_request.hpp"
#include "service.hpp"
#include "store/queries.hpp"
#include "store/result.hpp"

namespace idempotency::protocol {

/// A pointer that owns nothing, since the caller keeps the value alive.
template <typename Value>
std::shared_ptr<const Value> borrowed(const Value& value) noexcept {
    return {std::shared_ptr<void>(), &value};
}

template <typename Value>
std::shared_ptr<const Value> owned(Value value) {
    return std::make_shared<const Value>(std::move(value));
}

/// Whether requests with this method only read (RFC 9110 section 9.2.1).
[[nodiscard]] bool is_safe(std::string_view method);

/// @throws ProgramError if the operation has no action, without which no key can be stored
void require_action(const Operation& operation);

struct IncomingRequest {
    IncomingRequest(const Service& its_service, std::shared_ptr<const Operation> its_operation,
                    std::shared_ptr<const http::Request> request);

    /// Checks the request, and sets `actor`. If a key is to protect the request, also sets `key`.
    /// @return the refusal to send, or nothing if the request may go on
    [[nodiscard]] std::optional<http::Response> admit(const std::variant<Actor, Problem>& sender);

    /// What idempotency_open needs to know about the request, which must have a key.
    [[nodiscard]] store::Opening opening() const;

    [[nodiscard]] bool is_sealed() const noexcept { return sealed_ && sealed_->seals(); }

    /// Takes each reply of idempotency_open, and changes the fingerprints in opening() if others may match the key's
    /// row: those under another of our secrets, plain ones, or older ones.
    /// @return whether it has done so, so that the exchange has to open again
    [[nodiscard]] bool revise_fingerprints(const store::Result& opened);

    /// The query that passes the handler's response to idempotency_close, sealed if the service has a secret.
    /// @param step the name of the step, if the response holds a step's result
    [[nodiscard]] Query close(const store::Installation& installation, const std::string& claim,
                              const http::Response& response, store::Ending ending,
                              std::optional<std::string_view> step = {}) const;

    /// Makes the handler's response equal to its replays, once PostgreSQL has stored it.
    /// @param is_secret whether the response has a one-time secret
    void apply(store::Result stored, bool is_secret, http::Response& response) const;

    /// The replay or the refusal in a reply of PostgreSQL. A replay that cannot be unsealed becomes a 409.
    /// @param step the name of the step, if the reply holds a step's result
    [[nodiscard]] http::Response response_in(store::Result result, const store::Installation& installation,
                                             std::optional<std::string_view> step = {}) const;

    /// The key together with its owner, which is the same for a request and its retries. The request must have a key.
    [[nodiscard]] std::string scoped_key() const;

    [[nodiscard]] BasicContext context(int attempt) const;

    /// Prepares a response for sending: adds Correlation-Id, adds WWW-Authenticate to a 401, and removes the body of a
    /// 204, 205 or 304.
    void complete(http::Response& response) const;

    /// Calls the context's hooks, starting at the index `first`, and logs their exceptions.
    /// @param after_each is called after each hook, unless it is empty
    void run_hooks(BasicContext& context, std::size_t first, const std::function<void()>& after_each) const;

    void report(Event::Kind kind, int status = 0, std::string_view detail = {},
                Clock::duration claim_duration = {}) const;
    /// Tells the Observer that the client gets a response made by idempotency_open or idempotency_close. The event is
    /// `replayed` for a stored response, and `refused` for a problem with the key.
    void report_refusal(const http::Response& response, Clock::duration claim_duration) const;
    /// Reports that a new attempt follows this error. If the connection was the cause, the log says so, because a
    /// failover would otherwise show only as slow requests.
    void report_retry(const Error& error) const;
    void warn(std::string_view text) const;
    /// Reports that the request has an unknown outcome. The log line names the claim's principal and key, so that an
    /// operator can release or resolve the key.
    void report_unknown_outcome(int status, const std::string& claim) const;
    /// Reports that the key was settled or lost after its mark, and is no open case. The log line has the same ids.
    void report_lost_key(int status, const std::string& claim) const;
    /// Warns if a stored response sets a cookie that retries do not get, such as a session or a guest's basket.
    void warn_of_lost_cookie(const http::Response& response) const;
    /// Returns the text to log for an exception. The exception's message can quote the request, so most messages are
    /// included only with Options::log_messages.
    [[nodiscard]] std::string describe(const std::exception_ptr& exception) const;
    /// Works like describe(), for an error of our own statements before the handler runs. There, insufficient_privilege
    /// means that the service's role may not use our functions, so the text includes the GRANT that fixes it.
    [[nodiscard]] std::string describe_failed_open(const std::exception_ptr& exception,
                                                   const store::Installation& installation) const;

    // NOLINTBEGIN(*-non-private-member-variables-in-classes): a record that an exchange fills and reads
    std::shared_ptr<Service::State> service;
    const Operation& operation;
    const http::Request& http;
    std::string correlation_id;
    Uuid id;  ///< random; BasicContext::key derives its keys from this id if the request has no key
    Actor actor;
    /// The value of the header Idempotency-Key. It is unset if the request has no key, or if the key is ignored.
    std::optional<std::string> key;
    bool marks_first = false;  ///< whether the key is marked before the handler runs, not at its first write
    // NOLINTEND(*-non-private-member-variables-in-classes)

private:
    std::optional<Problem> find_key();
    void take_fingerprints(bool is_above_limit);
    [[nodiscard]] Problem refuse_key_without_user() const;
    bool add_older_fingerprints();
    [[nodiscard]] bool adopt_secret(const store::Result& opened);
    [[nodiscard]] std::string owner() const;
    [[nodiscard]] bool has_secret(std::string_view label) const { return sealed_ && sealed_->has_secret(label); }
    void warn_of_unreadable_row(const std::string& explanation) const;

    Fingerprints plain_fingerprints_;
    std::optional<sealing::SealedRequest> sealed_;  ///< set for a request with a key, if the service has a secret
    bool may_have_older_ = false;                   ///< whether we have yet to compute the older fingerprints
    int adoptions_ = 0;  ///< how many replies of idempotency_open in a row have made us change the secret
    std::shared_ptr<const Operation> kept_operation_;
    std::shared_ptr<const http::Request> kept_request_;
};

}  // namespace idempotency::protocol
