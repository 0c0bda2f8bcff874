// Drives the exchange for own commits. It needs the declarations of libpqxx.hpp.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "idempotency/own_commits_blocking.hpp"
#include "pipeline.hpp"
#include "pool.hpp"
#include "state.hpp"

namespace idempotency::libpqxx {

/// Runs one keyed request with own commits. It decides nothing, and does what an exchange says.
class Database::OwnCommitsDriver {
public:
    OwnCommitsDriver(const Database& database, own_commits::Exchange exchange, const Handler& handler)
        : database_(database), exchange_(std::move(exchange)), handler_(handler) {}

    http::Response run(own_commits::Next next) && {
        const detail::InScope outside(nullptr);  // the pool and the hooks run outside of any handler's scope
        protocol::Respond respond =
            own_commits::run(exchange_, std::move(next), std::bind_front(&OwnCommitsDriver::query, this),
                             std::bind_front(&OwnCommitsDriver::handle, this));
        exchange_.finish(context_);
        const auto query_later = [borrow = database_.borrow_,
                                  timeout = database_.commit_timeout()](const protocol::Query& statement) {
            return run_on(*borrow_idle(borrow), statement, timeout);
        };
        database_.state_->background.settle(std::move(exchange_), query_later);
        return std::move(respond.response);
    }

private:
    static std::shared_ptr<pqxx::connection> borrow_idle(const detail::Borrow& borrow) {
        std::shared_ptr<pqxx::connection> loan = detail::borrow_for_us(borrow);
        detail::require_idle(detail::raw_of(*loan));
        return loan;
    }

    static protocol::Values run_on(pqxx::connection& connection, const protocol::Query& statement,
                                   std::chrono::milliseconds timeout) {
        PGconn* const raw = detail::raw_of(connection);
        const auto run = [&] { return detail::Prepared::of(raw)->run_alone(raw, statement, timeout); };
        return detail::first_row(detail::discarding_if_read_only(raw, run));
    }

    protocol::Values query(const protocol::Query& statement) {
        const std::shared_ptr<pqxx::connection> loan = borrow_idle(database_.borrow_);
        protocol::Values row = run_on(*loan, statement, database_.commit_timeout());
        if (!context_) {  // the last statement before the handler is the claim
            PGconn* const raw = detail::raw_of(*loan);
            conninfo_ = detail::Prepared::of(raw)->conninfo(raw);
        }
        return row;
    }

    own_commits::Next handle(const own_commits::Handle& order) {
        const auto marker = std::make_shared<detail::Marker>(order.attempt, database_.state_->spare, conninfo_,
                                                             database_.commit_timeout());
        context_.emplace(Context(exchange_.context(), marker));
        const auto outcome = std::make_shared<detail::TransactionOutcome>();
        detail::Scope scope{.database = database_.state_.get(),
                            .context = &*context_,
                            .session = nullptr,
                            .is_between_steps = false,
                            .outcomes = {outcome},
                            .marker = marker};
        const detail::InScope inside(&scope);
        http::Response response = handler_();
        outcome->end(true);  // the exchange decides whether the hooks run
        return exchange_.handled(std::move(response), *context_, context_->body_);
    }

    const Database& database_;
    own_commits::Exchange exchange_;
    const Handler& handler_;
    std::string conninfo_;
    std::optional<Context> context_;
};

}  // namespace idempotency::libpqxx
