// Idempotency-Key for a service on Drogon, with its own DbClient. Link idempotency::protocol. See docs/drogon.md.
//
//     idempotency::protect([](const HttpRequestPtr& request) { return idempotency::Actor::of(user_of(request)); });
//
// In a handler, idempotency::db(request) takes the place of app().getDbClient().
#pragma once

#include <drogon/HttpAppFramework.h>

#include <chrono>
#include <functional>
#include <limits>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <variant>

#include "detail/drogon_driver.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency {

/// Says who has sent a request. It is called after the filters of the route, in the event loop, so it must not block.
/// The key of an Actor without a principal has no effect. A Problem is sent as the response, and an exception gives a 500.
using DrogonSender = std::function<std::variant<Actor, Problem>(const drogon::HttpRequestPtr&)>;

struct DrogonOptions {
    /// Changes the operation of a request, for example its ttl or key_required. Set keyed to false to leave the request alone.
    /// At first the action is the method and the pattern of the route, a key is optional, and queries and binary responses
    /// are allowed. A redirect is always a success. With in_steps or a statement, the request gets a 500.
    std::function<void(const drogon::HttpRequestPtr&, Operation&)> describe = {};
    /// Returns the client for PostgreSQL that the handlers use. It must not be a fast one.
    std::function<drogon::orm::DbClientPtr()> client = [] { return drogon::app().getDbClient(); };
    /// The deadline also ends a request whose handler never responds. is_binary is ignored.
    protocol::Options service = {.deadline = std::chrono::seconds(30)};
};

namespace on_drogon {

/// Runs before each handler, and once more for each run of the handler of a keyed request.
class Advice {
public:
    Advice(DrogonSender sender, DrogonOptions options)
        : sender_(std::move(sender)), options_(std::move(options)), service_(in_text_format(options_.service)) {}

    void operator()(const drogon::HttpRequestPtr& request, drogon::AdviceCallback&& send,
                    drogon::AdviceChainCallback&& pass) const {
        if (const auto attribute = Attribute::of(*request)) {
            attribute->has_passed_filters = true;
            return pass();
        }
        const drogon::HttpMethod method = request->method();
        if (method == drogon::Get || method == drogon::Head || method == drogon::Options) {
            return pass();
        }
        Operation operation;
        try {
            operation = operation_of(request);
        } catch (const std::exception& error) {
            return drogon::app().getExceptionHandler()(error, request, std::move(send));
        }
        if (!operation.keyed || !(operation.key_required || request->headers().contains("idempotency-key"))) {
            return pass();
        }
        start(std::move(operation), request, std::move(send), pass);
    }

private:
    void start(Operation operation, const drogon::HttpRequestPtr& request, drogon::AdviceCallback send,
               const drogon::AdviceChainCallback& pass) const {
        const auto call = std::make_shared<Call>(service_, std::move(operation), *request);
        orm::DbClientPtr pool;
        protocol::Next next;
        try {
            pool = options_.client();
            require_support(call->operation, pool);
            next = call->exchange.start(sender_(request));
        } catch (...) {
            next = call->exchange.failed(std::current_exception());
        }
        if (!call->exchange.is_keyed() && !std::holds_alternative<protocol::Respond>(next)) {
            return pass();  // the sender is anonymous
        }
        const std::shared_ptr<protocol::Exchange> exchange(call, &call->exchange);
        std::make_shared<Driver>(exchange, pool, request, std::move(send))->start(std::move(next));
    }

    static protocol::Options in_text_format(protocol::Options options) {
        options.is_binary = false;
        options.commits_with_query = true;
        return options;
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

    static void require_support(const Operation& operation, const orm::DbClientPtr& pool) {
        if (operation.in_steps || !operation.statement.empty()) {
            throw ProgramError("the driver for Drogon has no steps, and no operations of one statement.");
        }
        if (!pool || pool->type() != orm::ClientType::PostgreSQL) {
            throw ProgramError("there is no DbClient for PostgreSQL. Set DrogonOptions::client.");
        }
    }

    DrogonSender sender_;
    DrogonOptions options_;
    protocol::Service service_;
};

inline std::shared_ptr<Loan> loan_of(const drogon::HttpRequestPtr& request) {
    const auto attribute = Attribute::of(*request);
    return attribute ? attribute->loan() : nullptr;
}

}  // namespace on_drogon

/// Protects each request with an Idempotency-Key, except for GET, HEAD and OPTIONS. Other requests run as before.
/// Call it before app().run(), and after you have registered your own advices: a replay skips the later ones.
inline void protect(DrogonSender sender, DrogonOptions options = {}) {
    drogon::app().registerPreHandlingAdvice(on_drogon::Advice(std::move(sender), std::move(options)));
}

/// The database for a handler. In a keyed request, its statements run in the transaction of the key. Call it before you respond.
/// @return the client itself for a request without a key, and if it is not the one of DrogonOptions::client
[[nodiscard]] inline drogon::orm::DbClientPtr db(const drogon::HttpRequestPtr& request,
                                                 drogon::orm::DbClientPtr client = drogon::app().getDbClient()) {
    const auto loan = on_drogon::loan_of(request);
    return loan && loan->pool() == client ? std::make_shared<on_drogon::Client>(loan) : client;
}

/// Calls a function once after the commit of a keyed request, and not after a rollback. It must not block. See BasicContext::on_commit.
/// Without a key it is called at once, so call this after your statements have ended.
inline void on_commit(const drogon::HttpRequestPtr& request, std::function<void()> call) {
    const auto loan = on_drogon::loan_of(request);
    if (!loan) {
        return call();
    }
    if (loan->enter()) {
        loan->with_context([&call](BasicContext& context) { context.on_commit(std::move(call)); });
        return loan->leave();
    }
    loan->after_end([late = std::move(call)](bool has_succeeded) {
        if (has_succeeded) {
            late();
        }
    });
}

/// Keeps the response out of the database. Call it before you respond. See BasicContext::mark_one_time_secret.
inline void mark_one_time_secret(const drogon::HttpRequestPtr& request) {
    if (const auto loan = on_drogon::loan_of(request)) {
        loan->with_context([](BasicContext& context) { context.mark_one_time_secret(); });
    }
}

/// A key for a call to another service, which is the same in every retry. See BasicContext::key.
/// Without an Idempotency-Key, each call returns a new one.
[[nodiscard]] inline Uuid derived_key(const drogon::HttpRequestPtr& request, std::string_view purpose) {
    const auto loan = on_drogon::loan_of(request);
    return loan ? loan->with_context([purpose](const BasicContext& context) { return context.key(purpose); })
                : Uuid::of(purpose, drogon::utils::getUuid());
}

}  // namespace idempotency
