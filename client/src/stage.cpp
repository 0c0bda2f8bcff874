// The HTTP stage. The rules for statuses, headers and bodies are in the extension, and keyed_request.cpp calls them.
#include "idempotency/stage.hpp"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <mutex>
#include <set>
#include <type_traits>
#include <utility>

#include "core/final_status.hpp"
#include "core/sqlstate.hpp"
#include "idempotency/keyed_request.hpp"
#include "installation.hpp"
#include "log_text.hpp"
#include "program_error.hpp"
#include "request_fingerprint.hpp"
#include "request_ids.hpp"
#include "request_transaction.hpp"
#include "sendable.hpp"
#include "statement.hpp"

namespace idempotency {
namespace {

/// A conflict; or the server is shutting down, starting, too busy, or a standby; or the handler waited in vain for a key of its own.
bool is_temporary(const Error& error) {
    const std::string& sqlstate = error.sqlstate();
    return error.retryable() || sqlstate.starts_with("08") || sqlstate.starts_with("53") ||
           sqlstate.starts_with("57") || sqlstate == "25006" || sqlstate == sqlstate::request_in_progress;
}

Error handler_ignored(const std::string& sqlstate) {
    return {sqlstate, "the handler returned a response although its transaction had failed"};
}

/// Ends the loan of a connection at the end of a scope.
struct GiveBack {
    RequestTransaction& transaction;
    ~GiveBack() { transaction.give_back(); }
};

}  // namespace

/// The warnings that the observer got: operations, and the texts.
struct Stage::Warnings {
    std::mutex mutex;
    std::set<std::pair<std::string, std::string>> said;
};

/// One request and its response.
class Stage::Exchange {
public:
    Exchange(const Stage& stage, const Operation& operation, const http::Request& request, const Handler& handler)
        : stage_(stage),
          operation_(operation),
          request_(request),
          handler_(handler),
          correlation_id_(correlation_id_of(request)) {}

    http::Response respond(const Authenticate& authenticate) {
        http::Response response;
        try {
            response = respond_or_throw(authenticate);
        } catch (const NotStored& refused) {
            report({refused.kind, operation_.action, refused.response.status});
            response = refused.response;
        } catch (const Error& error) {
            response = problem_of(error);
        } catch (...) {
            response = server_error(reason_of_exception());
        }
        if (has_committed_) {
            run_hooks(transaction_, 0);
        } else if (context_) {
            drop_hooks(0);
        }
        drop_forbidden_body(response);  // of a response that was stored with one
        // A 401 has to name a way to authenticate (RFC 9110 section 11.6.1).
        if (response.status == 401 && !response.headers.get("WWW-Authenticate")) {
            response.headers.set("WWW-Authenticate", "Bearer");
        }
        response.headers.set("Correlation-Id", correlation_id_);
        return response;
    }

private:
    using Clock = std::chrono::steady_clock;

    /// A response that ends the transaction and leaves the key free.
    struct NotStored {
        http::Response response;
        Event::Kind kind = Event::Kind::not_stored;
    };

    [[nodiscard]] Clock::time_point new_deadline() const {
        const std::chrono::milliseconds limit = stage_.options_.deadline;
        const Clock::time_point now = Clock::now();
        const auto longest = std::chrono::floor<std::chrono::milliseconds>(Clock::time_point::max() - now);
        return limit.count() > 0 && limit < longest ? now + limit : Clock::time_point::max();
    }

    http::Response respond_or_throw(const Authenticate& authenticate) {
        auto authenticated = authenticate(request_);
        if (const auto* const refusal = std::get_if<Problem>(&authenticated)) {
            http::Response response = refusal->to_response(correlation_id_);
            require_sendable(response);
            return response;
        }
        actor_ = std::get<Actor>(std::move(authenticated));
        deadline_ = new_deadline();
        if (request_.body.size() > operation_.body_limit) {
            return problem(413, "content_too_large",
                           "The body can have at most " + std::to_string(operation_.body_limit) + " bytes.");
        }
        std::optional<std::string> key = key_of(request_);
        if (!key && (operation_.key_required || operation_.in_steps)) {
            key = "";  // the extension refuses it
        }
        if (operation_.in_steps && !actor_.principal_id) {
            throw ProgramError("an operation in steps needs a principal. Refuse anonymous requests in authenticate.");
        }
        if (!operation_.in_steps && (!operation_.keyed || !actor_.principal_id || !key)) {
            if (operation_.keyed && key) {
                warn(
                    "a keyed request has no principal, so its retries run again. If your users have ids that are not UUIDs,"
                    " authenticate them as Actor{Uuid::of(\"user\", id)}.");
            }
            return with_retries(transaction_, [this](int attempt) { return plain(attempt); });
        }
        if (request_.target.find('?') != std::string::npos) {
            return problem(400, "validation_failed", "A request with an Idempotency-Key cannot have a query.");
        }
        const std::optional<std::string> form = without_boundary(request_);
        const KeyedRequest keyed{*actor_.principal_id, *key,
                                 operation_.action,    fingerprint_of(request_, form ? *form : request_.body),
                                 operation_.location,  correlation_id_};
        key_ = std::move(key);
        if (operation_.in_steps) {
            return in_steps(keyed);
        }
        if (!operation_.statement.empty()) {
            const auto response = with_retries(transaction_, [&](int) {
                return run_statement(transaction_.get(), keyed, operation_.statement, request_);
            });
            if (response) {
                report({Event::Kind::stored, operation_.action, response->status});
                return *response;
            }
        }
        return with_retries(transaction_, [&](int attempt) { return this->keyed(attempt, keyed); });
    }

    /// Runs attempts until one has a response, each in a transaction of its own. An open transaction is rolled back at the end of its attempt.
    template <typename Attempt>
    std::invoke_result_t<Attempt, int> with_retries(RequestTransaction& transaction, Attempt run) {
        deadline_ = operation_.in_steps ? new_deadline() : deadline_;  // the time between steps does not count
        for (int attempt = 1;; ++attempt) {
            try {
                const GiveBack at_the_end{transaction};
                transaction.begin(deadline_);
                if (stage_.options_.at_begin) {
                    stage_.options_.at_begin(transaction.get(), actor_);
                }
                return run(attempt);
            } catch (const Error& error) {
                if (error.in_doubt()) {
                    in_doubt_ = true;
                    report({Event::Kind::in_doubt, operation_.action});
                }
                // After a lost COMMIT, begin_request knows whether it happened. Without a key nobody does, so the handler never runs again.
                const bool again = error.retryable() || (error.in_doubt() && key_);
                if (!again || attempt > stage_.options_.tx_retry_max || Clock::now() >= deadline_) {
                    refusal_ = is_temporary(error) ? std::current_exception() : refusal_;
                    throw;
                }
                report({Event::Kind::retried, operation_.action, 0, error.sqlstate()});
            }
            pause_before_retry(attempt);
        }
    }

    http::Response plain(int attempt) {
        http::Response response = run_handler(attempt);
        if (succeeds(response)) {
            transaction_.get().commit();
            has_committed_ = true;
        }
        return response;
    }

    http::Response keyed(int attempt, const KeyedRequest& keyed) {
        if (auto known = claim(keyed)) {
            return *std::move(known);
        }
        if (operation_.redirects) {
            require_stored_headers(transaction_.get());
        }
        http::Response response = run_handler(attempt);
        if (!is_final_error(response.status) || !is_temporary(Error(transaction_.last_error(), ""))) {
            return end(keyed, std::move(response));
        }
        // The handler has made a final error of a temporary one. A retry has to run again.
        if (const std::string sqlstate = transaction_.get().failure(); !sqlstate.empty()) {
            throw handler_ignored(sqlstate);
        }
        throw NotStored{std::move(response)};
    }

    http::Response run_handler(int attempt) {
        if (response_without_statement_) {
            return *response_without_statement_;
        }
        Context& context =
            context_.emplace(transaction_.get(), operation_, actor_, correlation_id_, key_, attempt, request_id_);
        transaction_.enter_handler();
        http::Response response = checked(
            transaction_, operation_.statement.empty() ? handler_(request_, context) : run_statement_in(context));
        if (!transaction_.was_used()) {
            response_without_statement_ = response;
        }
        return response;
    }

    /// The response of a handler or a step. They may have caught an error that makes it worthless.
    static http::Response checked(RequestTransaction& transaction, http::Response response) {
        transaction.leave_handler();
        if (const std::string sqlstate = transaction.get().failure(); !sqlstate.empty()) {
            if (is_success(response.status) || handler_ignored(sqlstate).retryable()) {
                throw handler_ignored(sqlstate);
            }
        }
        require_sendable(response);
        drop_forbidden_body(response);
        return response;
    }

    /// Whether a response commits what its handler did. Warns of a rollback that the handler may not expect.
    [[nodiscard]] bool succeeds(const http::Response& response) const {
        const bool redirects = operation_.redirects || operation_.in_steps;  // steps are never rolled back
        if (is_success(response.status) || (is_redirect(response) && redirects)) {
            return true;
        }
        const bool is_cached = response.status == 304 && !key_;
        if (is_redirect(response)) {
            warn("a redirect has rolled back what its handler did. If it is a success, set Operation::redirects.");
        } else if (response.status < 400 && !is_cached) {
            warn("a " + std::to_string(response.status) +
                 " is not stored, and rolls back what its handler did outside of steps. For a success, use a 303 with a"
                 " Location, and Operation::redirects.");
        } else if (transaction_.has_inner_commit()) {
            warn(
                "an error response has rolled back an inner transaction that its handler had committed. To keep such a"
                " write, use another connection.");
        }
        return false;
    }

    /// Claims the key, and sets a savepoint for the operation.
    /// @param starts whether the handler runs next
    /// @return the response to send if the key is not free
    std::optional<http::Response> claim(const KeyedRequest& keyed, bool starts = true) {
        const auto before = Clock::now();
        std::optional<http::Response> known = begin_request(transaction_.get(), keyed);
        if (known && known->body.find("\"idempotency_key_reuse\"") != std::string::npos &&
            !known->headers.get("Idempotent-Replay") && without_boundary(request_)) {
            KeyedRequest older = keyed;  // version 1.0 has stored it with its boundary
            older.fingerprint = fingerprint_of(request_, request_.body);
            known = begin_request(transaction_.get(), older);
        }
        const auto duration = Clock::now() - before;
        if (known) {
            const auto kind = known->headers.get("Idempotent-Replay") ? Event::Kind::replayed : Event::Kind::refused;
            report({kind, operation_.action, known->status, {}, duration});
            return known;
        }
        in_doubt_ = false;  // the key is free, so no earlier attempt was committed
        if (starts) {
            report({Event::Kind::started, operation_.action, 0, {}, duration});
        }
        transaction_.hold_key();
        transaction_.mark_handler();
        return std::nullopt;
    }

    /// Stores the response of the handler, and commits.
    http::Response end(const KeyedRequest& keyed, http::Response response) {
        Transaction& transaction = transaction_.get();
        const bool success = succeeds(response);
        const bool secret = context_->has_one_time_secret();
        if (!success && (secret || !is_final_error(response.status))) {
            report({Event::Kind::not_stored, operation_.action, response.status});
            return response;
        }
        if (!success) {
            transaction_.undo_handler();
        } else if (operation_.in_steps ? !last_step_ : response_without_statement_.has_value()) {
            warn(
                "a keyed request succeeded, but its handler ran no statement on the connection of the stage. A write on"
                " another connection can happen twice. Use context.transaction(), or a step.");
        }
        if (!secret && has_own_headers(response) && !stores_headers(transaction)) {
            warn("the database has pg_idempotency 1.0, so a retry does not get the headers of the handler. " +
                 std::string(how_to_install));
        }
        // A page with an error is not stored, nor is the 409 request_in_progress of another service. Only the extension can tell.
        const bool is_certain =
            success || (response.status != 409 && response.headers.get("Content-Type") == "application/problem+json");
        const Then then = is_certain ? Then::commit : Then::stay_open;
        const bool stored = end_request(transaction, keyed, response, secret, then);
        if (stored && then == Then::stay_open) {
            transaction.commit();
        }
        has_committed_ = success;
        report({stored ? Event::Kind::stored : Event::Kind::not_stored, operation_.action, response.status});
        return response;
    }

    /// Runs a handler in steps. It has no transaction: only the look before it, its steps and the end have one each.
    http::Response in_steps(const KeyedRequest& keyed) {
        if (const auto known = with_retries(transaction_, [&](int) { return claim(keyed); })) {
            return *known;
        }
        context_.emplace(std::bind_front(&Exchange::step, this, keyed), operation_, actor_, correlation_id_, key_, 1);
        const http::Response response = handler_(request_, *context_);
        if (refusal_) {  // and the handler has caught it
            std::rethrow_exception(refusal_);
        }
        return with_retries(transaction_, [&](int) {
            if (const auto known = claim(keyed, false)) {
                return *known;  // another copy of the request was faster
            }
            if (last_step_) {  // a redirect or a page is only stored if its transaction wrote something, and this counts
                transaction_.get().queue(
                    "SELECT FROM idempotency_keys WHERE principal_id = $1 AND key = $2 FOR KEY SHARE",
                    {keyed.principal_id, last_step_});
            }
            return end(keyed, checked(transaction_, response));
        });
    }

    /// Runs a step like a request with a key of its own, or finds its result. Then calls the hooks that the step has added.
    std::string step(KeyedRequest keyed, const Uuid& key, const Context::Step& run) {
        if (!refusal_ && std::ranges::find(finished_steps_, key) != finished_steps_.end()) {
            refusal_ = std::make_exception_ptr(
                ProgramError("two steps have the same name. In a loop, add the id of the item to the name."));
        }
        if (refusal_) {  // a retry goes on at the step that was refused, so this run must not take another way
            std::rethrow_exception(refusal_);
        }
        keyed.key = key.to_string();
        last_step_ = key;
        RequestTransaction transaction(stage_.source_);
        const std::size_t first_hook = context_->calls_.size();
        const std::size_t steps_before = finished_steps_.size();
        std::string result;
        try {
            result = with_retries(transaction, [&](int) {
                finished_steps_.resize(steps_before);  // a new attempt calls the steps inside of it again
                return attempt_step(transaction, keyed, run, first_hook);
            });
        } catch (...) {
            drop_hooks(first_hook);
            throw;
        }
        finished_steps_.push_back(key);
        run_hooks(transaction, first_hook);
        return result;
    }

    std::string attempt_step(RequestTransaction& transaction, const KeyedRequest& keyed, const Context::Step& run,
                             std::size_t first_hook) {
        transaction.get().queue(
            "SET LOCAL idempotency.key_format = 'text'");  // the key is a UUID, but not of version 7
        const auto known = begin_request(transaction.get(), keyed);
        in_doubt_ = in_doubt_ && known;  // if the key is free, the attempt before was not committed
        drop_hooks(first_hook);
        in_doubt_ = false;
        if (known && is_success(known->status)) {
            return known->body;
        }
        if (known) {
            refusal_ = std::make_exception_ptr(NotStored{*known, Event::Kind::refused});
            std::rethrow_exception(refusal_);
        }
        transaction.hold_key();
        http::Response result = checked(transaction, {200, {}, run(transaction.get())});
        end_request(transaction.get(), keyed, result, false, Then::commit);
        return result.body;
    }

    /// Calls the hooks from this position on, and removes them. The connection is back in its pool by now, so a hook can take one.
    void run_hooks(RequestTransaction& transaction, std::size_t first) {
        std::vector<std::function<void()>>& hooks = context_->calls_;
        for (std::size_t next = first; next < hooks.size(); ++next) {
            try {
                const GiveBack at_the_end{transaction};
                std::exchange(hooks[next], nullptr)();  // out of the vector first, since it can add a hook
            } catch (...) {
                report({Event::Kind::failed, operation_.action, 0, "on_commit: " + reason_of_exception()});
            }
        }
        hooks.resize(first);
    }

    /// Removes the hooks from this position on. The log says so if their transaction may have committed.
    void drop_hooks(std::size_t first) {
        if (in_doubt_ && context_->calls_.size() > first) {
            report({Event::Kind::failed, operation_.action, 0,
                    "on_commit: not called, because the reply to COMMIT was lost"});
        }
        context_->calls_.resize(first);
    }

    /// Runs the statement of the operation in place of a handler.
    http::Response run_statement_in(Context& context) const {
        try {
            bool secret = false;
            http::Response response =
                run_statement(context.transaction(), actor_.principal_id, operation_.statement, request_, secret);
            if (secret) {
                context.mark_one_time_secret();
            }
            return response.status == 404 && response.body.empty()
                       ? context.problem(404, "not_found", "There is no such resource.")
                       : response;
        } catch (const Error& error) {
            // Not stored: if the value came from a table after all, a retry works once somebody has corrected it.
            if (is_about(request_, error)) {
                throw NotStored{context.problem(400, "validation_failed", "The request is not valid.")};
            }
            throw;
        }
    }

    /// Call it in a catch block.
    [[nodiscard]] std::string reason_of_exception() const {
        return log_text(std::current_exception(), stage_.options_.log_messages);
    }

    [[nodiscard]] http::Response problem_of(const Error& error) const {
        const std::string reason = log_text(error, stage_.options_.log_messages);
        const bool may_have_effect = operation_.in_steps || response_without_statement_;
        const std::string promise = may_have_effect ? "" : "Nothing was changed. ";
        return is_temporary(error) && !in_doubt_ ? busy("The server is busy. " + promise + "Retry later.", reason)
                                                 : server_error(reason);
    }

    [[nodiscard]] http::Response server_error(std::string_view reason) const {
        if (!in_doubt_) {
            return failure(500, "internal_error", "Something went wrong on the server.", reason);
        }
        if (key_) {
            return busy("The connection to the database was lost at the end. Retry later with the same key.", reason);
        }
        return failure(
            500, "outcome_unknown",
            "The connection to the database was lost at the end. Check whether the request took effect before you send it again.",
            reason);
    }

    [[nodiscard]] http::Response busy(std::string detail, std::string_view reason) const {
        http::Response response = failure(503, "service_unavailable", std::move(detail), reason);
        response.headers.set("Retry-After", "1");
        return response;
    }

    [[nodiscard]] http::Response failure(int status, std::string code, std::string detail,
                                         std::string_view reason) const {
        report({Event::Kind::failed, operation_.action, status, reason});
        return problem(status, std::move(code), std::move(detail));
    }

    [[nodiscard]] http::Response problem(int status, std::string code, std::string detail) const {
        return Problem{status, std::move(code), std::move(detail)}.to_response(correlation_id_);
    }

    /// Once for each operation.
    void warn(std::string_view text) const {
        {
            const std::scoped_lock lock(stage_.warnings_->mutex);
            if (!stage_.warnings_->said.emplace(operation_.action, text).second) {
                return;
            }
        }
        tell([&](Observer& observer) { observer.warn(operation_.action, text); });
    }

    void report(Event event) const {
        event.correlation_id = correlation_id_;
        tell([&](Observer& observer) { observer.observe(event); });
    }

    /// The effect may be committed already, so an exception of the observer must not change the response.
    template <typename Tell>
    void tell(Tell tell) const {
        static Observer standard_error;
        try {
            tell(stage_.options_.observer != nullptr ? *stage_.options_.observer : standard_error);
        } catch (...) {
            std::fputs("idempotency: the observer threw an exception\n", stderr);
        }
    }

    const Stage& stage_;
    const Operation& operation_;
    const http::Request& request_;
    const Handler& handler_;
    std::string correlation_id_;
    const Uuid request_id_ = random_uuid();  ///< the same in every attempt
    Clock::time_point deadline_;
    Actor actor_;
    bool in_doubt_ = false;             ///< an attempt has sent COMMIT, and nobody knows the result
    std::optional<Uuid> last_step_;     ///< the key of the last step of a handler in steps
    std::exception_ptr refusal_;        ///< why a step did not run. Then no response of the handler counts.
    std::optional<std::string> key_;    ///< the header Idempotency-Key of a keyed operation
    std::vector<Uuid> finished_steps_;  ///< their keys
    RequestTransaction transaction_{stage_.source_};
    std::optional<Context> context_;  ///< of the last run of the handler. Its hooks can have a reference to it.
    bool has_committed_ = false;      ///< the work of that run is committed
    /// Of a handler that did not use our connection. It may have written elsewhere, so a new attempt takes this and does not run it again.
    std::optional<http::Response> response_without_statement_;
};

Stage::Stage(ConnectionSource& source, StageOptions options)
    : source_(source), options_(std::move(options)), warnings_(std::make_shared<Warnings>()) {}

http::Response Stage::handle(const Operation& operation, const Authenticate& authenticate, const http::Request& request,
                             const Handler& handler) const {
    try {
        return Exchange(*this, operation, request, handler).respond(authenticate);
    } catch (...) {
        return {500, {}, {}};  // there is no memory for more
    }
}

http::Response Stage::refuse(const http::Request& request, const Problem& problem) const {
    return handle({}, [&](const http::Request&) { return problem; }, request, {});
}

}  // namespace idempotency
