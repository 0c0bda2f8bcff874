// AtMostOnce for handlers that are coroutines of Boost.Asio, as in an asynchronous service on Beast. It is an example
// to copy, and follows the rules in at_most_once.hpp. Link idempotency::idempotency.
//
// AtMostOnce holds a thread until its handler ends, so it deadlocks if that handler needs a thread of the same pool.
// Here, handlers and waiting retries stay on your event loop. Only our short SQL statements use other threads.
//
//     asio::io_context io;
//     idempotency::Pool pool("dbname=shop");
//     example::AsyncAtMostOnce once(pool);
//
// In the coroutine of a request, keep the arguments in variables, because GCC 12 can destroy a temporary lambda or
// aggregate twice in a statement with co_await:
//
//     const idempotency::Operation operation{.action = "orders.create"};
//     const auto sender = idempotency::Actor::of(user);
//     const auto handler = [&](idempotency::BasicContext&) { return place_order(request); };
//     const idempotency::http::Response response = co_await once.handle(operation, sender, request, handler);
//
// For Beast's requests and responses, copy the two conversions in adapters/detail/beast/messages.hpp.
//
// Stopping the event loop during a handler leaves an unknown outcome. So on SIGTERM, drain first, and then return from
// main, which runs the destructor:
//
//     acceptor.close();
//     co_await once.drain();
//     io.stop();
//
// The example leaves out streamed responses and ResponseOfException, so catch a thrown 4xx in your handler.
#pragma once

#include <utility>
// Asio comes after that header, since version 1.74 uses it and does not include it.
#include <atomic>
#include <boost/asio/awaitable.hpp>
#include <boost/asio/co_spawn.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/this_coro.hpp>
#include <boost/asio/thread_pool.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <boost/version.hpp>
#include <chrono>
#include <cstddef>
#include <exception>
#include <functional>
#include <idempotency/at_most_once.hpp>
#include <idempotency/own_commits_blocking.hpp>
#include <optional>
#include <string>
#include <variant>

#if BOOST_VERSION >= 107700
#include <boost/asio/bind_cancellation_slot.hpp>
#endif

namespace example {

namespace asio = boost::asio;
namespace http = idempotency::http;
namespace own_commits = idempotency::own_commits;

/// Runs a coroutine at most once for each key. One object serves all routes, from any number of threads.
///
/// If the database was unavailable at the end of a request, the destructor waits up to a minute until that response is
/// stored. Destroy the object after drain(), and before your io_context.
class AsyncAtMostOnce {
public:
    using Handler = std::function<asio::awaitable<http::Response>(idempotency::BasicContext&)>;
    using Sender = std::variant<idempotency::Actor, idempotency::Problem>;

    /// @param pool must outlive this object. Do not share it with your handlers, because they could hold all of its
    /// connections.
    /// @param threads how many of our statements can run at once. It does not limit the number of requests.
    explicit AsyncAtMostOnce(idempotency::Pool& pool, const idempotency::AtMostOnceOptions& options = {},
                             std::size_t threads = 4)
        : pool_(pool),
          service_({.observer = options.observer,
                    .log_messages = options.log_messages,
                    .create_principals = options.create_principals,
                    .header = options.header,
                    .key_format = options.key_format,
                    .existing_handlers = true,
                    .secret = options.secret}),
          threads_(threads) {}

    /// Responds to one request, as AtMostOnce::handle does. It ignores Asio's cancellation, which would leave the key
    /// in progress, so put any timeout inside of your handler.
    /// @param handler runs on the caller's executor
    /// @throws the exception of the handler, after the key has been closed as for a 500
    /// @throws ProgramError if the operation asks for one transaction
    asio::awaitable<http::Response> handle(idempotency::Operation operation, Sender sender, http::Request request,
                                           Handler handler) {
        // Count the request before reading the flag, so that drain() cannot miss a request that we accept.
        const Counted counted(running_);
        if (is_draining_) {
            sender = shutting_down();
        }
        adapt_to_existing_handler(operation, request);
        own_commits::Exchange exchange(service_, std::move(operation), std::move(request));
        const auto executor = co_await asio::this_coro::executor;
#if BOOST_VERSION >= 107700
        // Boost 1.83 does not accept this token if it is const.
        auto without_cancellation = asio::bind_cancellation_slot(asio::cancellation_slot(), asio::use_awaitable);
#else
        const auto without_cancellation = asio::use_awaitable;
#endif
        co_return co_await asio::co_spawn(executor, drive(std::move(exchange), sender, handler), without_cancellation);
    }

    /// Waits until each running request has its response. From now on, new requests get a 503 and do not run. Your
    /// server may still be sending a response afterwards, and if you stop it then, a retry with the key gets a replay.
    asio::awaitable<void> drain() {
        is_draining_ = true;
        while (running_ > 0) {
            co_await sleep(std::chrono::milliseconds(10));
        }
    }

private:
    /// Adds one to a counter for as long as it lives.
    class Counted {
    public:
        explicit Counted(std::atomic<int>& counter) : counter_(counter) { ++counter_; }
        ~Counted() { --counter_; }
        Counted(const Counted&) = delete;
        Counted& operator=(const Counted&) = delete;

    private:
        std::atomic<int>& counter_;
    };

    static idempotency::Problem shutting_down() {
        idempotency::Problem problem{503, "service_unavailable", "The server is shutting down. Retry later."};
        problem.headers.set("Retry-After", "1");
        return problem;
    }

    /// Makes the key optional by default, and allows a query string.
    void adapt_to_existing_handler(idempotency::Operation& operation, const http::Request& request) const {
        if (service_.is_atomic(operation)) {
            throw idempotency::ProgramError("AsyncAtMostOnce has only own commits. Use Stage for this route.");
        }
        operation.allows_query = true;
        if (!operation.keyed) {
            const std::string& method = request.method;
            operation.keyed = method != "GET" && method != "HEAD" && method != "OPTIONS" && method != "TRACE";
            operation.key_required = false;
        }
    }

    /// Follows the instructions of the exchange until it has a response.
    asio::awaitable<http::Response> drive(own_commits::Exchange exchange, const Sender& sender,
                                          const Handler& handler) {
        std::optional<idempotency::BasicContext> context;
        std::exception_ptr handler_exception;
        exchange.mark_first();
        own_commits::Next next = exchange.start(sender);
        while (!std::holds_alternative<own_commits::Respond>(next)) {
            try {
                if (const auto* pause = std::get_if<own_commits::Pause>(&next)) {
                    co_await sleep(pause->duration);
                    next = exchange.done();
                } else if (const auto* query = std::get_if<own_commits::Query>(&next)) {
                    auto row = co_await asio::co_spawn(threads_, run_as_coroutine(*query), asio::use_awaitable);
                    next = exchange.done(std::move(row));
                } else {
                    context.emplace(exchange.context());
                    http::Response response = co_await handler(*context);
                    next = exchange.handled(std::move(response), *context);
                }
            } catch (...) {
                if (std::holds_alternative<own_commits::Handle>(next)) {
                    handler_exception = std::current_exception();
                }
                next = exchange.failed(std::current_exception());
            }
        }
        exchange.finish(context);
        background_.settle(std::move(exchange), std::bind_front(&AsyncAtMostOnce::run, this));
        if (handler_exception) {
            std::rethrow_exception(handler_exception);
        }
        co_return std::get<own_commits::Respond>(std::move(next)).response;
    }

    static asio::awaitable<void> sleep(std::chrono::microseconds duration) {
        asio::steady_timer timer(co_await asio::this_coro::executor, duration);
        co_await timer.async_wait(asio::use_awaitable);
    }

    asio::awaitable<own_commits::Values> run_as_coroutine(const own_commits::Query& query) { co_return run(query); }

    /// Runs a statement, and returns its first row. It blocks, so it must not run on the event loop.
    own_commits::Values run(const own_commits::Query& query) {
        const idempotency::Loan loan(pool_);
        const auto deadline = own_commits::Clock::now() + service_.wait_limit() + std::chrono::minutes(1);
        try {
            auto transaction = idempotency::Transaction::begin(loan.connection, deadline);
            return first_row(transaction.execute_and_commit(query.sql, {query.values.begin(), query.values.end()}));
        } catch (const idempotency::Error& error) {
            if (error.in_doubt()) {
                // After a lost connection (08006), the exchange sends the statement again, which is always safe.
                throw idempotency::Error("08006", error.what());
            }
            throw;
        }
    }

    static own_commits::Values first_row(const idempotency::Rows& rows) {
        own_commits::Values row;
        for (std::size_t column = 0; !rows.empty() && column < rows.columns(); ++column) {
            row.push_back(rows[0][column].as<std::optional<std::string>>());
        }
        return row;
    }

    idempotency::Pool& pool_;
    idempotency::protocol::Service service_;
    std::atomic<int> running_{0};
    std::atomic<bool> is_draining_{false};
    // These two come last, so that their threads end before the members above are destroyed.
    own_commits::Background background_;
    asio::thread_pool threads_;
};

}  // namespace example
