// AtMostOnce: an exchange with own commits that marks first, driven in the thread of the request.
#include "idempotency/at_most_once.hpp"

#include <optional>
#include <utility>

#include "at_most_once_state.hpp"
#include "exchange/incoming_request.hpp"
#include "log/log_text.hpp"
#include "retry/retry.hpp"
#include "store/text_query.hpp"

namespace idempotency {
namespace {

/// Runs a query through the application's RunStatement function.
protocol::Values run_as_text(const AtMostOnce::RunStatement& run_statement, bool log_messages,
                             const protocol::Query& query) {
    const store::TextQuery text = store::as_text(query);
    // An exception without a SQLSTATE can stand for a stale connection or a lost reply. Each of our statements can be
    // repeated, which cures both.
    for (bool is_last_try = false;; is_last_try = true) {
        try {
            return store::row_in(run_statement(text.sql, text.parameter));
        } catch (const Error&) {
            throw;
        } catch (const ProgramError&) {
            throw;
        } catch (...) {
            if (is_last_try) {
                throw retry::Unexplained(
                    "the database counts as unavailable, because the function that runs a statement has thrown: " +
                    log_text(std::current_exception(), log_messages));
            }
        }
    }
}

/// @throws ProgramError that names a field which AtMostOnce cannot honour
void require_supported(const Operation& operation) {
    protocol::require_action(operation);
    if (!operation.statement.empty()) {
        throw ProgramError("Operation::statement needs Stage. With AtMostOnce, run the statement in the handler.");
    }
    if (operation.in_steps) {
        throw ProgramError("AtMostOnce cannot run steps. Remove Operation::in_steps, or use Stage for this route.");
    }
    if (operation.atomic.value_or(false)) {
        throw ProgramError("AtMostOnce has only own commits. Remove Operation::atomic, or use Stage for this route.");
    }
}

/// Adapts an operation to a handler that was written without keys: a key is optional by default, and a query string is
/// allowed.
Operation for_existing_handler(Operation operation, const http::Request& request) {
    operation.allows_query = true;
    if (!operation.keyed) {
        operation.keyed = !protocol::is_safe(request.method);
        operation.key_required = false;
    }
    return operation;
}

own_commits::Next start(own_commits::Exchange& exchange, const Operation& operation,
                        const std::variant<Actor, Problem>& sender, bool has_handler) {
    try {
        require_supported(operation);
        // Check this before the mark, because afterwards the failure would be an unknown outcome.
        if (!has_handler && std::holds_alternative<Actor>(sender)) {
            throw ProgramError("the operation has no handler. Pass one to AtMostOnce::handle.");
        }
    } catch (const ProgramError&) {
        return exchange.failed(std::current_exception());
    }
    exchange.mark_first();
    return exchange.start(sender);
}

http::Response call(const std::function<http::Response(AtMostOnce::Context&)>& handler, AtMostOnce::Context& context,
                    const AtMostOnce::ResponseOfException& response_of_exception) {
    try {
        return handler(context);
    } catch (...) {
        if (!response_of_exception) {
            throw;
        }
        return response_of_exception(std::current_exception());
    }
}

}  // namespace

AtMostOnce::State::State(own_commits::RunQuery run, bool is_binary, const AtMostOnceOptions& options)
    : run_query(std::move(run)),
      service({.observer = options.observer,
               .log_messages = options.log_messages,
               .create_principals = options.create_principals,
               .is_binary = is_binary,
               .header = options.header,
               .key_format = options.key_format,
               .existing_handlers = true,
               .secret = options.secret}) {}

AtMostOnce::AtMostOnce(RunStatement run_statement, const AtMostOnceOptions& options) {
    if (!run_statement) {
        throw ProgramError("AtMostOnce needs a function that runs a statement, or a Pool");
    }
    state_ = std::make_unique<State>(std::bind_front(run_as_text, std::move(run_statement), options.log_messages),
                                     /*is_binary=*/false, options);
}

AtMostOnce::AtMostOnce(RunStatement run_statement, const AtMostOnceOptions& options, ResponseOfException response_of)
    : AtMostOnce(std::move(run_statement), options) {
    state_->response_of_exception = std::move(response_of);
}

AtMostOnce::~AtMostOnce() = default;

const std::string& AtMostOnce::header() const noexcept { return state_->service.header(); }

http::Response AtMostOnce::handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                  const http::Request& request, const std::function<http::Response()>& handler) const {
    std::function<http::Response(Context&)> with_context;
    if (handler) {
        with_context = [&handler](Context&) { return handler(); };
    }
    return handle(operation, sender, request, with_context);
}

http::Response AtMostOnce::handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                  const http::Request& request,
                                  const std::function<http::Response(Context&)>& handler) const {
    own_commits::Exchange exchange(state_->service, for_existing_handler(operation, request), request);
    std::optional<Context> context;
    std::exception_ptr exception;
    const auto run_handler = [&](const own_commits::Handle& order) -> own_commits::Next {
        const bool is_keyed = order.attempt != nullptr;
        context.emplace(Context(exchange.context(), is_keyed));
        try {
            http::Response response =
                is_keyed ? call(handler, *context, state_->response_of_exception) : handler(*context);
            const auto body = context->is_streamed_ ? own_commits::Body::streamed : own_commits::Body::whole;
            return exchange.handled(std::move(response), *context, body);
        } catch (...) {
            exception = std::current_exception();
            return is_keyed ? exchange.failed(exception) : protocol::Respond{};
        }
    };
    protocol::Respond end = own_commits::run(exchange, start(exchange, operation, sender, handler != nullptr),
                                             state_->run_query, run_handler);
    exchange.finish(context);
    state_->background.settle(std::move(exchange), state_->run_query);
    if (exception) {
        std::rethrow_exception(exception);
    }
    return std::move(end.response);
}

}  // namespace idempotency
