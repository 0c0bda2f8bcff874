// The work that both modes (one transaction and own commits) do for each request: find its key, seal and finish its
// response, run its hooks, and report to the log.
#include "incoming_request.hpp"

#include <algorithm>
#include <utility>

#include "core/final_status.hpp"
#include "log/refusal_advice.hpp"
#include "idempotency/detail/failover.hpp"
#include "http/derived_headers.hpp"
#include "log/log_text.hpp"
#include "retry/retry.hpp"
#include "base/program_error.hpp"
#include "http/request_ids.hpp"
#include "http/response_checks.hpp"
#include "store/cookies.hpp"

namespace idempotency::protocol {
namespace {

/// The second adoption is for a key that another process has replaced between our calls of idempotency_open.
constexpr int most_adoptions = 2;

constexpr std::string_view where_secrets_are = "IDEMPOTENCY_SECRET or the option secret (Stage reads only the option)";

std::string advice_to_add_secret(const std::string& label) {
    return "This process lacks the secret with the label " + label + ". Add it, after a comma, to " +
           std::string(where_secrets_are);
}

/// The problem that idempotency_open returns for a key under another secret. The first request may have had its effect,
/// so the client must neither get a second run, nor be told to use a new key.
Problem other_secret(const store::Installation& installation) {
    Problem problem{409, "outcome_unknown",
                    "This server cannot read the first request with this Idempotency-Key. Check its result before you"
                    " send a new key."};
    problem.members.emplace("reason", "other_secret");
    problem.type = store::type_of_problem(installation, problem.code);
    return problem;
}

void require_valid_statuses(const Operation& operation) {
    if (!std::ranges::all_of(operation.temporary_statuses, [](int status) { return status >= 400 && status <= 599; })) {
        throw ProgramError("Operation::temporary_statuses can only have statuses from 400 to 599");
    }
    for (const int status : operation.final_statuses) {
        if (!can_be_declared_final(status) || store::is_temporary(operation, status)) {
            throw ProgramError("Operation::final_statuses cannot have " + std::to_string(status) +
                               ". It takes any 4xx except 401, 428, 429 and those in Operation::temporary_statuses.");
        }
    }
}

Problem content_too_large(const Operation& operation) {
    return {413, "content_too_large", "The body can have at most " + std::to_string(operation.body_limit) + " bytes."};
}

}  // namespace

bool is_safe(std::string_view method) {
    return method == "GET" || method == "HEAD" || method == "OPTIONS" || method == "TRACE";
}

void require_action(const Operation& operation) {
    if (operation.action.empty()) {
        throw ProgramError(R"(Operation::action is empty. Name the route, such as "orders.create".)");
    }
}

IncomingRequest::IncomingRequest(const Service& its_service, std::shared_ptr<const Operation> its_operation,
                                 std::shared_ptr<const http::Request> request)
    : service(its_service.state_),
      operation(*its_operation),
      http(*request),
      correlation_id(correlation_id_of(http)),
      id(random_uuid()),
      kept_operation_(std::move(its_operation)),
      kept_request_(std::move(request)) {}

std::optional<http::Response> IncomingRequest::admit(const std::variant<Actor, Problem>& sender) {
    if (const auto* const known = std::get_if<Actor>(&sender)) {
        actor = *known;
    }
    // An application that calls Uuid::of("user", id) itself gets this principal for every visitor, because a visitor's
    // id is empty. Visitors must not share keys, so we treat them as anonymous.
    static const Uuid principal_of_empty_id = Uuid::of("user", "");
    if (actor.principal_id == principal_of_empty_id) {
        actor.principal_id.reset();
    }
    const auto* const unknown = std::get_if<Problem>(&sender);
    const std::optional<Problem> problem = unknown != nullptr ? *unknown : find_key();
    if (!problem) {
        return std::nullopt;
    }
    http::Response response = problem->to_response(correlation_id);
    require_sendable(response);
    return response;
}

/// @return the problem, if the request is refused
std::optional<Problem> IncomingRequest::find_key() {
    const bool is_existing_handler = service->options.existing_handlers;
    const bool is_above_limit = http.body.size() > operation.body_limit;
    if (is_above_limit && !is_existing_handler) {
        return content_too_large(operation);
    }
    const std::optional<std::string> header = key_of(http, service->header);
    const bool requires_key = operation.in_steps || (operation.keyed && operation.key_required);
    if (is_existing_handler && requires_key && header && !actor.principal_id) {
        return refuse_key_without_user();
    }
    if (operation.in_steps && !actor.principal_id) {
        throw ProgramError("an operation in steps needs a principal. Refuse anonymous requests in authenticate.");
    }
    require_valid_statuses(operation);
    if (!requires_key && !(operation.keyed && header)) {
        // Warn only for a driver such as Stage, where it is easy to forget Operation::keyed. Our other drivers honour
        // keys by default, so they ignore a key only on purpose.
        if (header && service->options.transaction_without_key && !is_safe(http.method)) {
            warn(
                "this operation ignores the idempotency key of a request, so its retries run again. To act on the key,"
                " set Operation::keyed to true. But leave a batch without a key if its items have their own.");
        }
        return std::nullopt;
    }
    if (!actor.principal_id) {  // the request runs as if it had no key
        warn(
            "a keyed request has no principal, so its retries run again. If your users have ids that are not UUIDs,"
            " authenticate them as Actor::of(id). For a visitor, use Actor::guest(id).");
        return std::nullopt;
    }
    if (!operation.allows_query && http.target.contains('?')) {
        return Problem{400, "validation_failed", "A request with an Idempotency-Key cannot have a query."};
    }
    require_action(operation);
    if (is_above_limit && !operation.ignored_fields.empty()) {  // only a parser can leave them out
        return content_too_large(operation);
    }
    key = header.value_or("");  // idempotency_open refuses an empty key
    take_fingerprints(is_above_limit);
    return std::nullopt;
}

void IncomingRequest::take_fingerprints(bool is_above_limit) {
    const auto hash = [&](bool to_seal) {
        return is_above_limit ? fingerprint_of_bytes(http) : fingerprint_of(http, operation.ignored_fields, to_seal);
    };
    const sealing::Secrets& secrets = service->secrets;
    plain_fingerprints_.current = hash(!secrets.all.empty());
    may_have_older_ = !is_above_limit;
    if (secrets.all.empty()) {
        return;
    }
    sealed_.emplace(secrets.all, operation, owner(), plain_fingerprints_.current);
    if (secrets.writes_plain) {
        sealed_->write_plain(hash(false));
    } else if (!operation.ignored_fields.empty()) {
        // We cannot wait for a mismatch here, because PostgreSQL would replace a draft from before the ignored fields.
        add_older_fingerprints();
    }
}

/// The client relies on its key, which protects nothing without a user. So the handler must not run.
Problem IncomingRequest::refuse_key_without_user() const {
    Problem problem{401, "unknown_principal", "A request with an Idempotency-Key has to be authenticated."};
    report(Event::Kind::refused, problem.status, problem.code);
    warn(
        "a request got a 401, because this operation requires a key, and the sender is anonymous. Authenticate before"
        " us, name a visitor with Actor::guest(id), or exclude the operation by clearing Operation::key_required.");
    return problem;
}

store::Opening IncomingRequest::opening() const {
    const Fingerprints& fingerprints = sealed_ ? sealed_->fingerprints() : plain_fingerprints_;
    return {operation, service->options, actor, key.value(), fingerprints, correlation_id, sealed_.has_value()};
}

bool IncomingRequest::revise_fingerprints(const store::Result& opened) {
    if (may_have_older_ && store::is_reuse(opened)) {
        return add_older_fingerprints();
    }
    if (sealed_ && store::fingerprint_of_other_secret(opened)) {
        add_older_fingerprints();
    }
    return adopt_secret(opened);
}

/// Computes them at most once. We wait for a mismatch because that saves passes over the body, and because their plain
/// hashes cover the ignored fields, and so could reveal a card number in PostgreSQL's log.
/// @return whether it has added any
bool IncomingRequest::add_older_fingerprints() {
    if (!std::exchange(may_have_older_, false)) {
        return false;
    }
    plain_fingerprints_.older = older_fingerprints_of(http, plain_fingerprints_.current);
    if (sealed_) {
        sealed_->add_older(plain_fingerprints_.older);
    }
    return !plain_fingerprints_.older.empty();
}

bool IncomingRequest::adopt_secret(const store::Result& opened) {
    const std::optional<std::string> stored = store::fingerprint_of_other_secret(opened);
    const bool has_adopted = stored && sealed_ && adoptions_ < most_adoptions && sealed_->adopt(*stored);
    adoptions_ = has_adopted ? adoptions_ + 1 : 0;
    const std::optional<std::string> label = stored ? sealing::label_of_fingerprint(*stored) : std::nullopt;
    if (label && !has_secret(*label)) {
        warn_of_unreadable_row(advice_to_add_secret(*label));
    }
    return has_adopted;
}

Query IncomingRequest::close(const store::Installation& installation, const std::string& claim,
                             const http::Response& response, store::Ending ending,
                             std::optional<std::string_view> step) const {
    if (ending.is_incomplete) {
        return store::close(installation, claim, {response.status, {}, {}}, ending);
    }
    if (!sealed_ || !sealed_->seals() ||
        ending.is_secret) {  // PostgreSQL never gets a one-time secret, so there is nothing to seal
        return store::close(installation, claim, response, ending);
    }
    ending.unsealed_size = response.body.size();
    if (!step) {
        ending.resource_id = sealing::resource_id_of(response);
    } else if (is_success(response.status)) {  // a refusal is sealed as a response, because any library may send it
        return store::close(installation, claim, sealed_->seal_step(*step, response.body), ending);
    }
    return store::close(installation, claim, sealed_->seal(response), ending);
}

void IncomingRequest::apply(store::Result stored, bool is_secret, http::Response& response) const {
    if (sealed_ && sealed_->seals() && !is_secret) {
        sealed_->add_our_headers(response);
    } else {
        store::apply(std::move(stored), response);
    }
}

http::Response IncomingRequest::response_in(store::Result result, const store::Installation& installation,
                                            std::optional<std::string_view> step) const {
    const bool is_unexplained = store::is_refused_for_secret(result) && !result.claim;
    http::Response response = store::response_in(std::move(result));
    if (is_unexplained) {
        warn_of_unreadable_row("It was changed, or belongs to another secret. Check " + std::string(where_secrets_are));
    }
    const std::optional<std::string> label = sealing::label_of_body(response.body);
    if (!label) {  // a refusal, a plain row, or a response that an operator has settled
        return response;
    }
    if (!has_secret(*label)) {
        warn_of_unreadable_row(advice_to_add_secret(*label));
    } else if (std::optional<http::Response> unsealed = sealed_.value().unseal(response, step)) {
        return *std::move(unsealed);
    } else {
        warn_of_unreadable_row("It was changed, or was copied from another key");
    }
    return other_secret(installation).to_response(correlation_id);
}

void IncomingRequest::warn_of_unreadable_row(const std::string& explanation) const {
    service->warn_each_time(operation.action,
                            "a retry got a 409 outcome_unknown, because the row of its key cannot be opened. " +
                                explanation + " (correlation id " + correlation_id + ")");
}

/// Guests share a principal, so a guest's id is part of the owner.
std::string IncomingRequest::owner() const {
    return actor.principal_id.value().to_string() + (actor.as_guest ? actor.as_guest->id_sha256 : "");
}

std::string IncomingRequest::scoped_key() const { return owner() + key.value(); }

BasicContext IncomingRequest::context(int attempt) const {
    return {operation, actor, correlation_id, key, attempt, id};
}

void IncomingRequest::complete(http::Response& response) const {
    drop_forbidden_body(response);  // a 204, 205 or 304 must have no body, even if one was stored
    // A 401 has to name a way to authenticate (RFC 9110 section 11.6.1).
    if (response.status == 401 && !response.headers.get("WWW-Authenticate")) {
        response.headers.set("WWW-Authenticate", "Bearer");
    }
    add_location(operation, response);
    response.headers.set("Correlation-Id", correlation_id);
}

void IncomingRequest::run_hooks(BasicContext& context, std::size_t first,
                                const std::function<void()>& after_each) const {
    std::vector<std::function<void()>>& hooks = context.calls_;
    for (std::size_t next = first; next < hooks.size(); ++next) {
        try {
            // Move the hook out of the vector first, because it can add another hook.
            std::exchange(hooks[next], nullptr)();
        } catch (...) {
            report(Event::Kind::failed, 0, "on_commit: " + describe(std::current_exception()));
        }
        if (after_each) {
            after_each();
        }
    }
    hooks.resize(first);
}

void IncomingRequest::report(Event::Kind kind, int status, std::string_view detail,
                             Clock::duration claim_duration) const {
    service->report({.kind = kind,
                     .action = operation.action,
                     .status = status,
                     .detail = detail,
                     .claim_duration = claim_duration,
                     .correlation_id = correlation_id,
                     .principal_id = actor.principal_id,
                     .key = key ? std::string_view(*key) : std::string_view()});
}

void IncomingRequest::report_refusal(const http::Response& response, Clock::duration claim_duration) const {
    if (response.headers.get("Idempotent-Replay")) {
        report(Event::Kind::replayed, response.status, {}, claim_duration);
        return;
    }
    report(Event::Kind::refused, response.status, code_of(response), claim_duration);
    const std::shared_ptr<const store::Installation> installation = service->installation();
    const std::string principals = installation ? installation->schema + ".principals" : "principals";
    if (const auto advice = advice_for(response, marks_first, principals)) {
        warn(*advice);
    }
}

void IncomingRequest::report_unknown_outcome(int status, const std::string& claim) const {
    report(Event::Kind::failed, status, Event::outcome_unknown);
    service->warn_each_time(operation.action,
                            "the request failed after it may have written, so it has an unknown outcome. Retries are"
                            " refused until you release or resolve it: " +
                                store::name_of_key(claim) + " (correlation id " + correlation_id + ")");
}

void IncomingRequest::report_lost_key(int status, const std::string& claim) const {
    report(Event::Kind::failed, status, Event::lost_key);
    service->warn_each_time(operation.action,
                            "the request may have written, but has lost its key to an early release or resolve, or in"
                            " a failover. Check its rows: " +
                                store::name_of_key(claim) + " (correlation id " + correlation_id + ")");
}

void IncomingRequest::report_retry(const Error& error) const {
    report(Event::Kind::retried, 0, error.sqlstate());
    const bool has_our_message = detail::is_no_reply(error) || detail::is_discarded_read_only(error);
    if (has_our_message || retry::is_loss(error.sqlstate())) {
        const std::string cause = has_our_message ? error.what() : "the connection to PostgreSQL was lost";
        service->warn_each_time(operation.action, cause + ". Trying again (correlation id " + correlation_id + ")");
    }
}

void IncomingRequest::warn(std::string_view text) const { service->warn(operation.action, text); }

void IncomingRequest::warn_of_lost_cookie(const http::Response& response) const {
    if (const std::optional<std::string> name = store::dropped_cookie(operation, response)) {
        service->warn(operation.action,
                      "the handler has set a cookie, and a replay lacks the cookie \"" + *name +
                          "\". If a retry needs it and it is no credential, list it in Operation::replay_cookies. A"
                          " login belongs on a route without a key.",
                      "dropped cookie");
    }
}

std::string IncomingRequest::describe(const std::exception_ptr& exception) const {
    return log_text(exception, service->options.log_messages);
}

std::string IncomingRequest::describe_failed_open(const std::exception_ptr& exception,
                                                  const store::Installation& installation) const {
    try {
        std::rethrow_exception(exception);
    } catch (const Error& error) {
        if (error.sqlstate() == "42501") {
            return missing_grant(installation.role, installation.schema,
                                 reason_of(error, service->options.log_messages));
        }
        return describe(exception);
    } catch (...) {
        return describe(exception);
    }
}

}  // namespace idempotency::protocol
