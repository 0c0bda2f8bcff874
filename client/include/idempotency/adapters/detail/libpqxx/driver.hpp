// Drives the exchange for one transaction. It needs the declarations of libpqxx.hpp.
#pragma once

#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "idempotency/blocking.hpp"
#include "pool.hpp"
#include "state.hpp"

namespace idempotency::libpqxx {

/// Runs the transactions of one request, or of one step. It decides nothing, and does what an exchange says.
class Database::Driver final : public protocol::BlockingDriver {
public:
    Driver(const Database& database, protocol::Exchange& exchange, std::optional<Context>& context, Handler code,
           bool is_step)
        : database_(database), exchange_(exchange), context_(context), code_(std::move(code)), is_step_(is_step) {}

    protocol::Respond run(protocol::Next next) {
        const detail::InScope outside(nullptr);  // the pool and the hooks run outside of any handler's scope
        protocol::Respond respond = protocol::run(exchange_, std::move(next), *this);
        exchange_.finish(context_);
        if (exception_without_key_) {
            std::rethrow_exception(exception_without_key_);
        }
        return respond;
    }

private:
    void begin() override {
        session_ = std::make_shared<detail::Session>(detail::borrow_for_us(database_.borrow_), database_.state_->checks,
                                                     database_.state_->local_settings);
        session_->begin();
    }

    void end() noexcept override {
        if (session_) {
            std::exchange(session_, nullptr)->end();
        }
    }

    void command(protocol::Command command) override { session_->command(std::move(command)); }

    protocol::Values query(protocol::Query query) override {
        // The first queries find out how long a claim can wait.
        session_->set_timeouts(database_.reply_timeout(), database_.commit_timeout());
        return session_->query(std::move(query));
    }

    void commit() override { session_->commit(); }

    protocol::Next handle(protocol::Handle handle) override {
        if (!is_step_) {
            context_.emplace(Context(exchange_.context(), exchange_.is_keyed(), std::bind_front(&Driver::step, this)));
        }
        const auto outcome = std::make_shared<detail::TransactionOutcome>();
        const bool is_between_steps = exchange_.is_keyed() && !handle.in_transaction;
        detail::Scope scope{database_.state_.get(), &context(), session_, is_between_steps, {outcome}};
        const detail::InScope inside(&scope);
        if (!exchange_.is_keyed()) {
            http::Response response = run_without_key();
            outcome->end(response.status < 400);
            // A Work can have committed before an error, so run all hooks. Each hook checks whether its own transaction
            // has committed.
            return exchange_.handled(std::move(response), context(), {.has_inner_commit = true});
        }
        http::Response response = session_ ? run_in_session() : code_();
        outcome->end(true);  // the exchange runs the hooks only if it commits
        protocol::Seen seen = session_ ? session_->leave_handler() : protocol::Seen{};
        seen.may_be_temporary |= scope.has_lacked_connection;
        if (session_ && seen.failure.empty() && response.status < 400) {  // otherwise the rollback ends the settings
            session_->end_settings();
        }
        return exchange_.handled(std::move(response), context(), std::move(seen));
    }

    /// @throws std::bad_optional_access before the handler runs
    [[nodiscard]] Context& context() { return context_.value(); }

    /// Runs the handler, and keeps its exception so that run() can throw it after the hooks.
    http::Response run_without_key() {
        try {
            return code_();
        } catch (...) {
            exception_without_key_ = std::current_exception();
            return {500, {}, {}};
        }
    }

    http::Response run_in_session() {
        session_->enter_handler();
        try {
            return code_();
        } catch (...) {
            session_->throw_for(std::current_exception());
        }
    }

    std::string step(std::string_view name, const Context::Step& code) {
        protocol::Exchange step = exchange_.step(name, context());
        const auto as_handler = [&code] { return http::Response{200, {}, code()}; };
        return step.result(Driver(database_, step, context_, as_handler, true).run(step.start(step.actor())));
    }

    const Database& database_;
    protocol::Exchange& exchange_;
    std::optional<Context>& context_;  ///< empty until the handler runs
    Handler code_;
    bool is_step_;
    std::shared_ptr<detail::Session> session_;
    std::exception_ptr exception_without_key_;
};

}  // namespace idempotency::libpqxx
