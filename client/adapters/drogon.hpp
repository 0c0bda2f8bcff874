// Idempotency-Key for a service on Drogon, with its own DbClient. Link idempotency::protocol. See docs/drogon.md.
//
//     idempotency::DrogonOptions options;
//     options.service.atomic = false;  // your handlers keep their own commits
//     idempotency::protect([](const HttpRequestPtr& request) { return idempotency::Actor::of(user_of(request)); }, options);
//
// In a handler, idempotency::db(request) takes the place of app().getDbClient().
#pragma once

#include "detail/drogon_version.hpp"

#if IDEMPOTENCY_DROGON_VERSION < 10900
#error "pg_idempotency needs Drogon 1.9.0 or later. Update Drogon."
#else

#include <drogon/HttpAppFramework.h>
#include <drogon/utils/coroutine.h>
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
#include <drogon/HttpMiddleware.h>
#endif

#include <chrono>
#include <coroutine>
#include <exception>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>

#include "detail/drogon_driver.hpp"
#include "detail/drogon_own_commits_driver.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency {

/// Says who has sent a request. It is called after the filters of the route and your earlier advices, in the event
/// loop, so it must not block.
/// The key of an Actor without a principal has no effect. A Problem is sent as the response. An exception goes to Drogon's
/// exception handler.
using DrogonSender = std::function<std::variant<Actor, Problem>(const drogon::HttpRequestPtr&)>;

struct DrogonOptions {
    /// Changes the operation of a request, for example its ttl or atomic. Set keyed to false to leave the request alone.
    /// At first the action is the method and the pattern of the route, a key is optional, and queries and binary responses
    /// are allowed. A redirect is always a success. With in_steps or a statement, the request gets a 500.
    std::function<void(const drogon::HttpRequestPtr&, Operation&)> describe = {};
    /// Returns the client for PostgreSQL that the handlers use. It must not be a fast one.
    std::function<drogon::orm::DbClientPtr()> client = [] { return drogon::app().getDbClient(); };
    /// The deadline also ends a request whose handler never responds. With own commits, it limits only our waits for a connection.
    /// is_binary, commits_with_query and transaction_without_key are ignored.
    protocol::Options service = {.deadline = std::chrono::seconds(30)};
};

#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
/// Name it last among the filters and middlewares of a route, and those before it run only once for a keyed request. It needs protect().
/// Without it, they run again for each attempt, so one that changes the request or writes a row does so twice. A
/// refusal in the second run passes the earlier middlewares twice.
///
///     app().registerHandler("/orders", &create_order, {Post, "RateLimit", "idempotency::DrogonMiddleware"});
class DrogonMiddleware final : public drogon::HttpMiddleware<DrogonMiddleware, false> {
public:
    void invoke(const drogon::HttpRequestPtr& request, drogon::MiddlewareNextCallback&& next,
                drogon::MiddlewareCallback&& send) override {
        // It owns the request. So the callback keeps it alive, and the request does not.
        const auto rest = std::make_shared<on_drogon::RestOfRoute>(next);
        request->attributes()->insert(on_drogon::name_of_rest(*request), std::weak_ptr(rest));
        next([rest, own = std::move(send)](const drogon::HttpResponsePtr& response) { own(response); });
    }
};
#endif

namespace on_drogon {

/// Runs before each handler, and once more for each run of the handler of a keyed request.
class Advice {
public:
    Advice(DrogonSender sender, DrogonOptions options)
        : sender_(std::move(sender)), options_(std::move(options)), service_(for_our_drivers(options_.service)) {
        if (!options_.describe) {  // else each operation can still choose its mode
            service_.warn_of_default_mode({.action = "idempotency::protect"});
        }
    }

    void operator()(const drogon::HttpRequestPtr& request, drogon::AdviceCallback&& send,
                    drogon::AdviceChainCallback&& pass) const {
        if (const auto attribute = Attribute::of(*request)) {
            attribute->has_passed_filters = true;
            return pass();
        }
        std::optional<Keyed> keyed;
        try {
            keyed = inspect(request);
        } catch (const std::exception& error) {
            return drogon::app().getExceptionHandler()(error, request, std::move(send));
        } catch (...) {
            const ProgramError error("a function for protect() has thrown something that is not a std::exception");
            return drogon::app().getExceptionHandler()(error, request, std::move(send));
        }
        if (!keyed) {
            return pass();
        }
        service_.warn_of_default_mode(keyed->operation);
        if (service_.is_atomic(keyed->operation)) {
            start<protocol::Exchange, Driver>(*keyed, request, std::move(send), pass);
        } else {
            start<own_commits::Exchange, OwnCommitsDriver>(*keyed, request, std::move(send), pass, *spares_,
                                                           options_.service.deadline);
        }
    }

private:
    /// A request that has a key, or needs one.
    struct Keyed {
        Operation operation;
        std::variant<Actor, Problem> sender = {};
    };

    static protocol::Options for_our_drivers(protocol::Options options) {
        options.is_binary = false;
        options.commits_with_query = false;
        options.transaction_without_key = false;
        return options;
    }

    std::optional<Keyed> inspect(const drogon::HttpRequestPtr& request) const {
        const drogon::HttpMethod method = request->method();
        if (method == drogon::Get || method == drogon::Head || method == drogon::Options) {
            return std::nullopt;
        }
        Keyed keyed{operation_of(request)};
        if (!keyed.operation.keyed || !(keyed.operation.key_required || request->headers().contains(header_))) {
            return std::nullopt;
        }
        keyed.sender = sender_(request);
        return keyed;
    }

    Operation operation_of(const drogon::HttpRequestPtr& request) const {
        Operation operation{.action = request->methodString() + (' ' + std::string(request->matchedPathPattern())),
                            .keyed = true,
                            .key_required = false,
                            .body_limit = std::numeric_limits<std::size_t>::max(),  // Drogon has its own
                            .allows_query = true,
                            .binary = true};
        if (options_.describe) {
            options_.describe(request, operation);
        }
        operation.redirects = true;  // else a client would get the redirect, and the write would be rolled back
        return operation;
    }

    template <typename Exchange, typename ItsDriver>
    void start(const Keyed& keyed, const drogon::HttpRequestPtr& request, drogon::AdviceCallback send,
               const drogon::AdviceChainCallback& pass, auto&&... for_driver) const {
        const auto exchange = std::make_shared<Exchange>(service_, Operation(keyed.operation), request_of(*request));
        orm::DbClientPtr pool;
        decltype(exchange->done()) next;
        try {
            pool = options_.client();
            require_support(keyed, *request, pool);
            next = exchange->start(keyed.sender);
        } catch (...) {
            next = exchange->failed(std::current_exception());
        }
        if (!has_principal(keyed.sender) && !std::holds_alternative<protocol::Respond>(next)) {
            return pass();  // the sender is anonymous
        }
        std::make_shared<ItsDriver>(exchange, pool, HeldRequest(request, std::move(send)), for_driver...)
            ->start(std::move(next));
    }

    static bool has_principal(const std::variant<Actor, Problem>& sender) {
        const auto* const actor = std::get_if<Actor>(&sender);
        return actor != nullptr && actor->principal_id;
    }

    static void require_support(const Keyed& keyed, const drogon::HttpRequest& request, const orm::DbClientPtr& pool) {
        if (keyed.operation.in_steps || !keyed.operation.statement.empty()) {
            throw ProgramError("the driver for Drogon has no steps, and no operations of one statement.");
        }
        if (!pool || pool->type() != orm::ClientType::PostgreSQL) {
            throw ProgramError("there is no DbClient for PostgreSQL. Set DrogonOptions::client.");
        }
        if (has_principal(keyed.sender) && has_streamed_body(request)) {
            throw ProgramError(
                "a body that the handler reads as a stream has no fingerprint. Remove the parameter RequestStreamPtr, or set"
                " Operation::keyed to false.");
        }
    }

    DrogonSender sender_;
    DrogonOptions options_;
    protocol::Service service_;
    std::string header_ = lower_case_of(service_.header());
    std::shared_ptr<SpareConnections> spares_ = std::make_shared<SpareConnections>();
};

/// For co_await.
class [[nodiscard]] Mark : public drogon::CallbackAwaiter<void> {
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

}  // namespace on_drogon

/// Protects each request with an Idempotency-Key, except for GET, HEAD and OPTIONS. Other requests run as before.
/// Call it before app().run(), and after you have registered your own advices: a replay skips the later ones.
///
/// We store the response of your handler. Your middlewares then change it once, for the first request and for each
/// replay. An exception of a handler goes to Drogon's exception handler, whose error response rolls the request back.
/// setClientMaxBodySize limits the body, and DrogonOptions::describe can set a lower Operation::body_limit.
/// @throws ProgramError if the header of the options is not the name of one, or their key_format is unknown
inline void protect(DrogonSender sender, DrogonOptions options = {}) {
    drogon::app().registerPreHandlingAdvice(on_drogon::Advice(std::move(sender), std::move(options)));
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
    drogon::app().registerMiddleware(std::make_shared<DrogonMiddleware>());
#endif
    drogon::app().registerBeginningAdvice([] {  // these come after all others, also after those of plugins
#if IDEMPOTENCY_DROGON_HAS_MIDDLEWARES
        drogon::app().registerPostHandlingAdvice(on_drogon::HeldRequest::take_response);
#endif
        drogon::app().registerPreSendingAdvice(on_drogon::HeldRequest::keep_changes_to_json);
    });
}

/// The database for a handler. In a keyed request, its statements run in the transaction of the key. With own commits, they
/// commit as usual, and the first write marks the key. Call it before you respond.
///
/// **In one transaction:**
/// - A transaction of the handler is a savepoint. That costs one round trip, and its rollback costs another. You can
///   respond in its commit callback. Its setTimeout has no effect, and the timeout of the client counts.
/// - SET LOCAL or set_config(..., true) outside of your transactions lasts for the request, and costs two more round
///   trips. In a transaction it costs three. Deferred triggers do not run with a role that you set.
/// - The response waits for your open statements and transactions. Work that begins after that waits for the commit,
///   and then uses the pool. It fails after an error response. A later call of db() can belong to the next attempt.
///
/// **With own commits:**
/// - The handler can go on after a failed statement, and has no deadline. After a failed statement and without a mark,
///   no response is stored, so the retry runs.
/// - Before the mark, a statement costs five round trips if it only reads, and seven if it writes. After the mark, each
///   one costs what it does without a key.
/// - The service opens one more connection when it first has to mark a key apart from a transaction: for mark_effect(),
///   a statement such as CALL, or a transaction that is read-only, has another role, or is stricter than READ
///   COMMITTED.
/// - The response waits for statements and transactions that began before the mark. After two seconds, we mark the key
///   and send the response.
/// - A stream or a file is sent as usual, and retries get response_not_kept.
/// - app().quit() does not wait for a key that could not be closed while the database was gone. That key stays in
///   progress, as after a crash.
///
/// execSqlSync and futures work on the result, and the driver itself never blocks an event loop.
/// @return the client itself for a request without a key, and if it is not the one of DrogonOptions::client
[[nodiscard]] inline drogon::orm::DbClientPtr db(const drogon::HttpRequestPtr& request,
                                                 drogon::orm::DbClientPtr client = drogon::app().getDbClient()) {
    const auto run = on_drogon::run_of(request);
    return run && run->pool() == client ? run->client() : client;
}

/// Calls a function once after the commit of a keyed request, and not after a rollback. It must not block. See BasicContext::on_commit.
/// Without a key it is called at once, so call this after your statements have ended.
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

/// With own commits, says that an effect follows which we cannot see, such as a call to a bank. After a failure, the retry then does
/// not run. Otherwise it does nothing.
/// @param then is called in any thread. After false, the effect must not happen, since a retry may have taken the key over.
inline void mark_effect(const drogon::HttpRequestPtr& request, const std::function<void(bool)>& then) {
    const auto run = on_drogon::run_of(request);
    if (!run) {
        return then(true);
    }
    run->mark_effect([then](const std::exception_ptr& error) { then(!error); });
}

/// Marks the key from a coroutine: co_await idempotency::mark_effect(request).
/// @throws drogon::orm::Failure if the key cannot be marked. Then the effect must not happen.
inline on_drogon::Mark mark_effect(const drogon::HttpRequestPtr& request) {
    return on_drogon::Mark(on_drogon::run_of(request));
}

/// Keeps the response out of the database. Call it before you respond. See BasicContext::mark_one_time_secret.
inline void mark_one_time_secret(const drogon::HttpRequestPtr& request) {
    if (const auto run = on_drogon::run_of(request)) {
        run->with_context([](BasicContext& context) { context.mark_one_time_secret(); });
    }
}

/// A key for a call to another service, which is the same in every retry. See BasicContext::key.
/// Without an Idempotency-Key, each call returns a new one.
[[nodiscard]] inline Uuid derived_key(const drogon::HttpRequestPtr& request, std::string_view purpose) {
    const auto run = on_drogon::run_of(request);
    return run ? run->with_context([purpose](const BasicContext& context) { return context.key(purpose); })
               : Uuid::of(purpose, drogon::utils::getUuid());
}

}  // namespace idempotency

#endif  // the version of Drogon
