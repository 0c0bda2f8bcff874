// One run of the handler of a keyed request. The handler can use the run from any thread.
// The run returns when the handler has responded and its work has ended. Later work waits for the end of the request.
#pragma once

#include <drogon/HttpResponse.h>
#include <drogon/orm/DbClient.h>

#include <exception>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <utility>
#include <vector>

#include "idempotency/context.hpp"

namespace idempotency::on_drogon {

/// Gets an error, or null after a success.
using Done = std::function<void(const std::exception_ptr&)>;

class Run {
public:
    using OnReturn = std::function<void(const drogon::HttpResponsePtr&)>;

    /// @param exchange stays alive, because the context refers to it
    /// @param on_return is called once, in any thread
    template <typename Exchange>
    Run(drogon::orm::DbClientPtr pool, const std::shared_ptr<Exchange>& exchange, OnReturn on_return)
        : pool_(std::move(pool)),
          exchange_(exchange),
          context_(exchange->context()),
          on_return_(std::move(on_return)) {}

    virtual ~Run() = default;

    /// The client that the handler gets in place of the pool.
    [[nodiscard]] virtual drogon::orm::DbClientPtr client() = 0;
    virtual void mark_effect(const Done& then) = 0;

    [[nodiscard]] const drogon::orm::DbClientPtr& pool() const noexcept { return pool_; }

    /// Keeps the run from returning until a call of leave().
    /// @return false if it is too late for that
    [[nodiscard]] bool enter() {
        const std::scoped_lock lock(mutex_);
        const bool is_open = on_return_ != nullptr;
        users_ += is_open ? 1 : 0;
        return is_open;
    }

    void leave() {
        std::unique_lock lock(mutex_);
        if (--users_ == 0) {
            return_with(std::move(lock));
        }
    }

    /// Takes the handler's response before a middleware changes it. The run then ignores the argument of respond().
    void prefer(drogon::HttpResponsePtr response) {
        const std::scoped_lock lock(mutex_);
        if (!has_responded_) {
            response_ = std::move(response);
        }
    }

    /// Says that the handler has responded. Only the first call counts.
    void respond(const drogon::HttpResponsePtr& response) {
        std::unique_lock lock(mutex_);
        if (std::exchange(has_responded_, true)) {
            return;
        }
        if (!response_) {
            response_ = response;
        }
        lock.unlock();
        leave();
    }

    /// Calls a function with the context, which no other thread uses meanwhile.
    template <typename Function>
    auto with_context(Function function) {
        const std::scoped_lock lock(mutex_);
        return function(context_);
    }

    /// Calls a function when the request has ended, or at once if it has ended already. The function's argument says
    /// whether this run has succeeded.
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
    /// @return the context with its hooks, which often own the request, and so this run
    BasicContext end(bool has_succeeded) {
        std::unique_lock lock(mutex_);
        has_succeeded_ = has_succeeded;
        const auto on_return = std::exchange(on_return_, nullptr);
        const auto response = std::exchange(response_, nullptr);  // a stream can own the request too
        const auto late_work = std::exchange(late_work_, {});
        has_responded_ = true;
        BasicContext context = std::move(context_);
        lock.unlock();
        for (const auto& function : late_work) {
            try {
                function(has_succeeded);
            } catch (...) {  // an exception here must not change the response
                LOG_ERROR << "idempotency: late work of a handler has thrown an exception";
            }
        }
        return context;
    }

protected:
    /// Lets the run return without waiting for open work. Call it after respond().
    void return_now() { return_with(std::unique_lock(mutex_)); }

private:
    void return_with(std::unique_lock<std::mutex> lock) {
        const OnReturn on_return = std::exchange(on_return_, nullptr);
        const drogon::HttpResponsePtr response = response_;
        lock.unlock();
        if (on_return) {
            on_return(response);
        }
    }

    const drogon::orm::DbClientPtr pool_;
    const std::shared_ptr<const void> exchange_;

    std::mutex mutex_;  ///< guards the members below
    BasicContext context_;
    OnReturn on_return_;  ///< empty after it was called, or the request has ended
    int users_ = 1;       ///< counts the handler until it responds, and its open statements and transactions
    bool has_responded_ = false;
    drogon::HttpResponsePtr response_;
    std::optional<bool> has_succeeded_;
    std::vector<std::function<void(bool)>> late_work_;
};

}  // namespace idempotency::on_drogon
