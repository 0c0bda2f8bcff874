// Defines the functions of Context and Database. libpqxx.hpp declares them, and includes this file at its end.
#pragma once

#include <algorithm>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>

#include "../require_function.hpp"
#include "driver.hpp"
#include "own_commits_driver.hpp"

namespace idempotency::libpqxx {

inline void Context::mark_effect() const {
    if (marker_) {
        marker_->mark_first();
    }
}

inline void Context::mark_streamed_response() {
    if (is_keyed_ && !marker_) {
        throw ProgramError("a streamed response cannot be stored. Use set_content, or set atomic = false.");
    }
    body_ = own_commits::Body::streamed;
}

inline void Context::on_commit(std::function<void()> call) {
    const detail::Scope* const scope = detail::find_scope();
    if (scope == nullptr) {  // a hook adds a hook
        BasicContext::on_commit(std::move(call));
        return;
    }
    const auto outcome =
        *std::ranges::find_if(scope->outcomes.rbegin(), scope->outcomes.rend(), &detail::TransactionOutcome::is_open);
    BasicContext::on_commit([outcome, hook = outcome->add_hook(), call = std::move(call)] {
        if (outcome->keeps(hook)) {
            call();
        }
    });
}

inline std::string Context::step(std::string_view name, const Step& run) const {
    if (!operation().in_steps) {
        throw ProgramError("context.step() needs an operation in steps: set Operation::in_steps.");
    }
    return run_step_(name, run);
}

namespace detail {

inline protocol::Options for_this_driver(protocol::Options options) {
    options.is_binary = true;
    options.commits_with_query = true;
    options.existing_handlers = true;
    return options;
}

/// A connection of a pool for a handler. Null if the pool returns null.
/// @throws what the pool throws
inline std::shared_ptr<pqxx::connection> borrow_for_handler(const Borrow& borrow, Scope& scope) {
    try {
        if (std::shared_ptr<pqxx::connection> loan = borrow()) {
            return loan;
        }
    } catch (...) {
        scope.note_missing_connection();
        throw;
    }
    scope.note_missing_connection();
    return nullptr;
}

}  // namespace detail

inline Database::Database(Options options, detail::Borrow borrow)
    : borrow_(std::move(borrow)),
      state_(std::make_shared<State>()),
      service_(detail::for_this_driver(options.protocol)) {
    state_->local_settings = std::make_shared<detail::LocalSettings>(std::move(options.local_settings));
    state_->database_timeout = std::max(idempotency::detail::default_database_timeout, options.protocol.deadline);
}

inline void Database::set_database_timeout(std::chrono::milliseconds timeout) noexcept {
    state_->database_timeout = timeout;
    state_->commit_timeout = timeout;
}

inline std::chrono::milliseconds Database::reply_timeout() const {
    return idempotency::detail::reply_timeout(state_->database_timeout, service_.wait_limit());
}

inline std::chrono::milliseconds Database::commit_timeout() const {
    return idempotency::detail::reply_timeout(state_->commit_timeout, service_.wait_limit());
}

inline Work::Work(const Database& database) : Work(detail::WorkLoan(database.borrow_unmarked())) {}

inline std::shared_ptr<pqxx::connection> Database::borrow() const {
    std::shared_ptr<pqxx::connection> loan = borrow_unmarked();
    // libpqxx shows us a statement only when it has run, which is too late for one that commits by itself.
    const detail::Scope* const scope = detail::find_scope();
    if (loan && scope != nullptr && scope->marker) {
        scope->marker->mark_first_on(scope->database == state_.get() ? detail::raw_of(*loan) : nullptr);
    }
    return loan;
}

inline std::shared_ptr<pqxx::connection> Database::borrow_unmarked() const {
    if (detail::current_scope == nullptr && state_->threads.scope_of_this_thread() != nullptr) {
        detail::threads_of_last_borrow = std::shared_ptr<detail::RequestThreads>(state_, &state_->threads);
    }
    detail::Scope* const scope = detail::find_scope();
    if (scope == nullptr) {
        return borrow_();
    }
    if (scope->database != state_.get() || !scope->session) {
        return detail::borrow_for_handler(borrow_, *scope);
    }
    scope->session->require_no_work();
    return scope->session->loan();
}

inline Context& Database::context() {
    const detail::Scope* const scope = detail::find_scope();
    if (scope == nullptr) {
        throw ProgramError(
            "only the handler of a protected route has a context. If a plugin asks for it, link the program with"
            " -rdynamic.");
    }
    return *scope->context;
}

inline Operation Database::with_key(Operation operation, std::string_view method) {
    const bool is_safe = method == "GET" || method == "HEAD" || method == "OPTIONS" || method == "TRACE";
    if (!operation.keyed && !is_safe) {
        operation.keyed = true;
        operation.key_required = false;
    }
    return operation;
}

inline http::Response Database::handle(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                       const http::Request& request, const Handler& handler) const {
    const Handler checked = [&handler] {
        idempotency::detail::require_function(handler, "the handler function of libpqxx::Database::handle");
        return handler();
    };
    // Return a 500 instead of throwing. We promise that an operation that requires a key does not throw, so the
    // HTTP server may have no exception handler.
    if (operation.keyed && operation.key_required) {
        return respond(operation, sender, request, checked);
    }
    return respond_or_throw(with_key(operation, request.method), sender, request, checked);
}

inline http::Response Database::respond_or_throw(const Operation& operation, const std::variant<Actor, Problem>& sender,
                                                 const http::Request& request, const Handler& handler) const {
    if (operation.in_steps) {  // a handler in steps was written for us, and a 500 makes its client retry
        return respond(operation, sender, request, handler);
    }
    std::exception_ptr exception;  // the handler's exception, unless we have refused the request
    http::Response response = respond(operation, sender, request, [&] {
        try {
            return handler();
        } catch (const ProgramError&) {
            throw;
        } catch (...) {
            const std::shared_ptr<detail::Session>& session = detail::find_scope()->session;
            if (!session || !session->is_refused()) {
                exception = std::current_exception();
            }
            throw;
        }
    });
    if (exception && response.status == 500) {
        std::rethrow_exception(exception);
    }
    return response;
}

inline http::Response Database::respond(Operation operation, const std::variant<Actor, Problem>& sender,
                                        const http::Request& request, const Handler& handler) const {
    // The handler was written without keys, so a key must not forbid what it does.
    operation.allows_query = true;
    operation.binary = true;
    operation.redirects = true;
    const detail::RequestThreads::Entry entry(state_->threads, detail::current_scope);
    if (!service_.is_atomic(operation)) {
        own_commits::Exchange exchange(service_, operation, request);
        own_commits::Next next = exchange.start(sender);
        if (!std::holds_alternative<own_commits::Handle>(next)) {
            return OwnCommitsDriver(*this, std::move(exchange), handler).run(std::move(next));
        }
        operation.atomic = true;  // the request has no key, and Driver leaves such a request alone
    }
    protocol::Exchange exchange(service_, operation, request);
    protocol::Next next = operation.statement.empty()
                              ? exchange.start(sender)
                              : exchange.failed(std::make_exception_ptr(ProgramError(
                                    "Operation::statement needs the Stage. With libpqxx, write a handler.")));
    std::optional<Context> context;
    return Driver(*this, exchange, context, handler, false).run(std::move(next)).response;
}

}  // namespace idempotency::libpqxx
