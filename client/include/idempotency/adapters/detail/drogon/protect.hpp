// Defines protect() and the functions for handlers. drogon.hpp declares them, and includes this file at its end.
#pragma once

#include <drogon/utils/coroutine.h>

#include <coroutine>
#include <exception>
#include <functional>
#include <memory>
#include <string_view>
#include <utility>

#include "advice.hpp"

namespace idempotency {

/// The result of mark_effect(), for co_await.
class [[nodiscard]] on_drogon::Mark : public drogon::CallbackAwaiter<void> {
public:
    explicit Mark(std::shared_ptr<Run> run) : run_(std::move(run)) {}

    [[nodiscard]] bool await_ready() const noexcept { return !run_; }

    void await_suspend(std::coroutine_handle<> handle) {
        const std::shared_ptr<Run> run = run_;  // the coroutine can end during the call
        run->mark_effect([this, handle](const std::exception_ptr& error) {
            setException(error);
            handle.resume();
        });
    }

private:
    std::shared_ptr<Run> run_;
};

#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
inline void DrogonMiddleware::invoke(const drogon::HttpRequestPtr& request, drogon::MiddlewareNextCallback&& next,
                                     drogon::MiddlewareCallback&& send) {
    // `rest` owns the request, so the request gets only a weak pointer to it, and the callback keeps it alive.
    const auto rest = std::make_shared<on_drogon::RestOfRoute>(std::move(next));
    request->attributes()->insert(on_drogon::name_of_rest(*request), std::weak_ptr(rest));
    on_drogon::RestOfRoute{*rest}(
        [rest, own = std::move(send)](const drogon::HttpResponsePtr& response) { own(response); });
}
#endif

inline void protect(DrogonSender sender, DrogonOptions options) {
    drogon::app().registerPreHandlingAdvice(on_drogon::Advice(std::move(sender), std::move(options)));
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
    drogon::app().registerMiddleware(std::make_shared<DrogonMiddleware>());
#endif
    drogon::app().registerBeginningAdvice([] {  // so that our advices follow all others, even those of plugins
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
        drogon::app().registerPostHandlingAdvice(on_drogon::HeldRequest::take_response);
#endif
        drogon::app().registerPreSendingAdvice(on_drogon::HeldRequest::keep_changes_to_json);
    });
}

inline drogon::orm::DbClientPtr db(const drogon::HttpRequestPtr& request, drogon::orm::DbClientPtr client) {
    const auto run = on_drogon::run_of(request);
    return run && run->pool() == client ? run->client() : std::move(client);
}

inline void on_commit(const drogon::HttpRequestPtr& request, std::function<void()> call) {
    const auto run = on_drogon::run_of(request);
    if (!run) {
        return call();
    }
    if (run->enter()) {
        run->with_context([&call](BasicContext& context) { context.on_commit(std::move(call)); });
        return run->leave();
    }
    run->after_end([late = std::move(call)](bool has_succeeded) {
        if (has_succeeded) {
            late();
        }
    });
}

inline void mark_effect(const drogon::HttpRequestPtr& request, const std::function<void(bool)>& then) {
    const auto run = on_drogon::run_of(request);
    if (!run) {
        return then(true);
    }
    run->mark_effect([then](const std::exception_ptr& error) { then(!error); });
}

inline on_drogon::Mark mark_effect(const drogon::HttpRequestPtr& request) {
    return on_drogon::Mark(on_drogon::run_of(request));
}

inline void mark_one_time_secret(const drogon::HttpRequestPtr& request) {
    if (const auto run = on_drogon::run_of(request)) {
        run->with_context([](BasicContext& context) { context.mark_one_time_secret(); });
    }
}

inline Uuid derived_key(const drogon::HttpRequestPtr& request, std::string_view purpose) {
    const auto run = on_drogon::run_of(request);
    return run ? run->with_context([purpose](const BasicContext& context) { return context.key(purpose); })
               : Uuid::of(purpose, drogon::utils::getUuid());
}

}  // namespace idempotency
