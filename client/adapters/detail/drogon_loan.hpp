// The loan of a request's transaction to one run of its handler, which can use it from any thread.
// The loan ends when the handler has responded and its work has ended. Later work waits for the end of the request.
#pragma once

#include <drogon/HttpResponse.h>

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <utility>
#include <variant>
#include <vector>

#include "drogon_work.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::on_drogon {

class Loan : public std::enable_shared_from_this<Loan> {
public:
    struct Outcome {
        drogon::HttpResponsePtr response;
        std::variant<protocol::Seen, ProgramError> seen;
    };

    /// @param exchange stays alive, because the context refers to it
    /// @param on_return is called once, in any thread
    Loan(orm::DbClientPtr pool, const std::shared_ptr<Link>& link, std::shared_ptr<const protocol::Exchange> exchange,
         std::function<void(const Outcome&)> on_return)
        : pool_(std::move(pool)),
          loop_(link->loop()),
          work_(link),
          exchange_(std::move(exchange)),
          context_(exchange_->context()),
          on_return_(std::move(on_return)) {}

    [[nodiscard]] const orm::DbClientPtr& pool() const noexcept { return pool_; }
    [[nodiscard]] Work::Owner new_owner(bool is_transaction) noexcept { return {++owners_, is_transaction}; }

    /// Keeps the loan open until a call of leave().
    /// @return false if it is too late for that
    [[nodiscard]] bool enter() {
        const std::scoped_lock lock(mutex_);
        const bool is_open = users_ > 0 && !has_succeeded_.has_value();
        users_ += is_open ? 1 : 0;
        return is_open;
    }

    void leave() {
        std::unique_lock lock(mutex_);
        if (--users_ > 0 || !on_return_) {
            return;
        }
        auto call = [then = std::exchange(on_return_, nullptr), response = response_](Work& work) {
            work.end_settings();
            then({response, work.outcome()});
        };
        lock.unlock();
        post(std::move(call));
    }

    /// Calls a function in the event loop of the connection, after those before it.
    void post(std::function<void(Work&)> function) {
        loop_.queueInLoop([self = shared_from_this(), call = std::move(function)] { call(self->work_); });
    }

    /// Takes the response of the handler. Only the first one counts.
    void respond(const drogon::HttpResponsePtr& response) {
        std::unique_lock lock(mutex_);
        if (!response_) {
            response_ = response;
            lock.unlock();
            leave();
        }
    }

    /// Calls a function with the context, which no other thread uses meanwhile.
    template <typename Function>
    auto with_context(Function function) {
        const std::scoped_lock lock(mutex_);
        return function(context_);
    }

    /// Calls a function when the request has ended, or at once if it has. It learns whether this run has succeeded.
    void after_end(std::function<void(bool)> function) {
        std::unique_lock lock(mutex_);
        if (!has_succeeded_.has_value()) {
            return late_work_.push_back(std::move(function));
        }
        const bool has_succeeded = *has_succeeded_;
        lock.unlock();
        function(has_succeeded);
    }

    /// Starts or refuses the late work.
    /// @return the context with its hooks, which often own the request, and so this loan
    BasicContext end(bool has_succeeded) {
        std::unique_lock lock(mutex_);
        has_succeeded_ = has_succeeded;
        const auto on_return = std::exchange(on_return_, nullptr);
        const auto late_work = std::exchange(late_work_, {});
        BasicContext context = std::move(context_);
        lock.unlock();
        for (const auto& function : late_work) {
            try {
                function(has_succeeded);
            } catch (...) {  // must not change the response
                LOG_ERROR << "idempotency: late work of a handler has thrown an exception";
            }
        }
        return context;
    }

private:
    const orm::DbClientPtr pool_;
    trantor::EventLoop& loop_;
    Work work_;  ///< only in that loop
    const std::shared_ptr<const protocol::Exchange> exchange_;
    std::atomic<int> owners_ = 0;

    std::mutex mutex_;  ///< for the rest
    BasicContext context_;
    std::function<void(const Outcome&)> on_return_;
    int users_ = 1;  ///< the handler until it responds, and each of its open statements and transactions
    drogon::HttpResponsePtr response_;
    std::optional<bool> has_succeeded_;
    std::vector<std::function<void(bool)>> late_work_;
};

}  // namespace idempotency::on_drogon
