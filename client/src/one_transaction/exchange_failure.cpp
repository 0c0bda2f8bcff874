// Decides what an exchange does after an error: it begins a new attempt, or responds with a problem.
#include <utility>

#include "idempotency/core/sqlstate.hpp"
#include "exchange.hpp"
#include "idempotency/detail/failover.hpp"
#include "retry/retry.hpp"

namespace idempotency::protocol {
namespace {

/// The temporary error that a handler has wrapped with std::throw_with_nested.
// NOLINTNEXTLINE(misc-no-recursion): no deeper than the handler has nested its exceptions
std::optional<Error> temporary_cause_of(const std::exception_ptr& exception) {
    try {
        std::rethrow_exception(exception);
    } catch (const Error& error) {
        return retry::helps_later(error) ? std::optional(error) : std::nullopt;
    } catch (const std::nested_exception& wrapper) {
        return wrapper.nested_ptr() ? temporary_cause_of(wrapper.nested_ptr()) : std::nullopt;
    } catch (...) {
        return std::nullopt;
    }
}

}  // namespace

Next Exchange::StateMachine::failed(std::exception_ptr exception) {
    if (is_around_steps() && request->steps.refusal()) {
        // A step was refused or has failed temporarily. That decides the response, whatever the handler threw later.
        exception = request->steps.refusal();
    }
    try {
        std::rethrow_exception(exception);
    } catch (const StepRefused& refused) {
        asked_at_ = Clock::now();
        return pass_on(refused.response);
    } catch (const Error& error) {
        return failed_with(error, exception);
    } catch (...) {
        const std::optional<Error> cause = temporary_cause_of(exception);
        return cause ? failed_with(*cause, exception) : give_up(exception, false);
    }
}

Next Exchange::StateMachine::failed_with(const Error& error, const std::exception_ptr& exception) {
    const std::string& sqlstate = error.sqlstate();
    // A new attempt at the request can help only if the error comes from something that we asked the driver to do, such
    // as a Query. In that case `then_` is not null. Other errors come from the application's authentication, or from a
    // step that has used up its attempts.
    const bool is_ours = then_ != nullptr;
    bool may_run_again = retry::helps_now(sqlstate) || detail::is_discarded_read_only(error);
    const bool was_long = failed_at.value_or(Clock::now()) >= short_until_;
    // If a time limit may have ended the session, the handler must not run again. We may still call idempotency_open on
    // a new connection, to learn whether a lost COMMIT has succeeded, or to store a response that we still have in
    // memory (see Run::is_kept).
    was_cut_off_ |= retry::is_time_limit(sqlstate) || (retry::is_loss(sqlstate) && was_long);
    if (error.in_doubt() && is_ours) {
        // The next idempotency_open tells us whether the attempt has committed. Without a key nobody knows, so the
        // handler never runs again.
        is_in_doubt = true;
        previous_ = claim_ ? claim_ : previous_;
        may_run_again = request->key.has_value();
        request->report(Event::Kind::in_doubt);
    }
    const bool was_not_stored = sqlstate == sqlstate::key_left_in_progress && then_ == &StateMachine::closed;
    if (step && was_not_stored && !std::exchange(must_hear_close_, true)) {
        // The step's COMMIT, sent together with idempotency_close, has failed because another request has taken the
        // key. Try once more with a separate COMMIT, so that we get the refusal of idempotency_close.
        return begin();
    }
    const bool has_moved = sqlstate == "42883" || sqlstate == "3F000";
    if (has_moved && then_ == &StateMachine::opened) {  // the next attempt looks for the functions again
        request->service->remember(nullptr);
        may_run_again = true;
    }
    if (!may_run_again && (then_ == &StateMachine::run_statement || then_ == &StateMachine::ran_statement)) {
        const bool has_waited = Clock::now() - asked_at_ >= installation_->wait_limit;
        return has_waited && sqlstate == store::key_is_not_new ? in_progress() : begin();
    }
    const bool has_attempts = attempt <= request->service->options.tx_retry_max && Clock::now() < deadline;
    if (!is_ours || !may_run_again || !has_attempts || needs_second_run()) {
        return give_up(exception, retry::helps_later(error));
    }
    request->report_retry(error);
    return begin(retry::pause_after(attempt++));
}

Next Exchange::StateMachine::give_up(const std::exception_ptr& exception, bool is_temporary) {
    if (step) {
        // Exchange::result rethrows the exception, so that the handler gets it from its call of step().
        step->error = exception;
        request->has_step_in_doubt |= is_in_doubt;
        if (is_temporary || is_in_doubt) {
            request->steps.stop(exception);
        }
        return respond({500, {}, {}});
    }
    const Problem problem = retry::problem_of(
        {.is_temporary = is_temporary,
         .is_in_doubt = is_in_doubt || request->has_step_in_doubt,
         .is_keyed = request->key.has_value(),
         .may_have_effect = is_around_steps() || is_left_alone() || (run_ && !run_->seen.has_statement)});
    const bool was_opening = then_ == &StateMachine::found_settings || then_ == &StateMachine::opened;
    request->report(
        Event::Kind::failed, problem.status,
        was_opening ? request->describe_failed_open(exception, *installation_) : request->describe(exception));
    return respond(problem.to_response(request->correlation_id));
}

/// The work of an existing handler was rolled back, and only the client's retry may repeat it.
Next Exchange::StateMachine::give_up_on_lost_work() {
    return give_up(std::make_exception_ptr(Error("08006", "the handler's transaction has not committed")), true);
}

/// Responds with the 409 request_in_progress that idempotency_open would return.
Next Exchange::StateMachine::in_progress() {
    Problem problem{409, "request_in_progress",
                    "The first request with this Idempotency-Key is still running. Retry later with the same key."};
    problem.headers.set("Retry-After", "1");
    if (const auto installation = request->service->installation()) {
        problem.type = store::type_of_problem(*installation, problem.code);
    }
    return pass_on(problem.to_response(request->correlation_id));
}

}  // namespace idempotency::protocol
