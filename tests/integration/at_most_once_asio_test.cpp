// The example of AtMostOnce for coroutines, with one thread for the event loop and one for statements.
// Run by tests/integration/run.sh.
#include "../../client/examples/at_most_once_asio.hpp"

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/redirect_error.hpp>
#include <stdexcept>

#include "proxy.hpp"
#include "stage_fixture.hpp"

namespace {

class AtMostOnceOnAsio : public StageTest {
protected:
    AtMostOnceOnAsio() {
        operation = {.action = "orders.create"};
        once.emplace(proxied_pool, idempotency::AtMostOnceOptions{.observer = &observer}, 1);
    }

    /// Starts a request, whose response goes to `responses`. Its exception leaves the event loop.
    void start(Request made) { boost::asio::co_spawn(io, serve(std::move(made)), &rethrow); }

    /// Starts a request, and runs the event loop until the handler waits at the gate.
    void start_slow(const std::string& with_key) {
        const int before = runs;
        start(request(with_key, "slow"));
        run_until([&] { return runs > before; });
    }

    Response send_one(Request made) {
        const std::size_t before = responses.size();
        start(std::move(made));
        run_until([&] { return responses.size() > before; });
        return responses.back();
    }

    void run_until(const std::function<bool()>& is_done) {
        const auto deadline = std::chrono::steady_clock::now() + std::chrono::minutes(2);
        io.restart();
        while (!is_done()) {
            if (io.run_one_until(deadline) == 0) {
                throw std::runtime_error("the event loop has ended or is stuck");
            }
        }
    }

    void finish_slow_handlers() {
        gate.expires_after({});
        io.run();
    }

    static void rethrow(const std::exception_ptr& exception) {
        if (exception) {
            std::rethrow_exception(exception);
        }
    }

    boost::asio::awaitable<void> serve(Request made) {
        const auto handler = [&](idempotency::BasicContext& context) { return place_order(made, context); };
        const Response response = co_await once->handle(operation, actor, made, handler);
        responses.push_back(response);
    }

    boost::asio::awaitable<Response> place_order(const Request& made, idempotency::BasicContext& context) {
        EXPECT_TRUE(io.get_executor().running_in_this_thread());
        ++runs;
        context.on_commit([this] { ++hooks; });
        if (made.body == "slow") {
            boost::system::error_code opened;
            co_await gate.async_wait(boost::asio::redirect_error(boost::asio::use_awaitable, opened));
        }
        at_end();
        co_return result;
    }

    boost::asio::awaitable<void> shut_down() {
        co_await once->drain();
        io.stop();
    }

    [[nodiscard]] std::string state() const { return database.value("SELECT state FROM idempotency_keys"); }

    boost::asio::io_context io;
    boost::asio::steady_timer gate{io, std::chrono::hours(1)};
    Proxy proxy{database.conninfo()};
    // The limits are long, so that no copy gives up on a slow machine.
    idempotency::Pool proxied_pool{
        proxy.conninfo(), 1, {.lock_timeout = std::chrono::minutes(2), .acquire_timeout = std::chrono::minutes(2)}};
    std::optional<example::AsyncAtMostOnce> once;
    std::string key = new_key();

    // The script of the handler.
    std::function<void()> at_end = [] {};
    Response result = created();

    std::vector<Response> responses;
    int hooks = 0;
};

}  // namespace

TEST_F(AtMostOnceOnAsio, ReplaysAResponse) {
    const Response binary{201, {}, std::string("\0\xff", 2)};
    const Response json_without_type{201, {}, R"({"b":1,"a":2})"};
    for (const Response& own : {created(), binary, json_without_type}) {
        result = own;
        Request made = request(new_key());
        made.target += "?now";
        const Response first = send_one(made);
        EXPECT_EQ(first.status, 201);
        EXPECT_EQ(first.body, own.body);
        EXPECT_EQ(first.headers.get("Content-Type"), own.headers.get("Content-Type"));
        expect_same_response(first, send_one(made));
    }
    EXPECT_EQ(runs, 3);
    EXPECT_EQ(hooks, 3);
}

TEST_F(AtMostOnceOnAsio, LeavesARequestAloneUnlessItsKeyCounts) {
    Request read = request(key);
    read.method = "GET";
    EXPECT_EQ(send_one(read).status, 201);
    EXPECT_EQ(send_one(request("")).status, 201);
    EXPECT_EQ(proxy.round_trips(), 0);
}

TEST_F(AtMostOnceOnAsio, RefusesAnOperationInOneTransaction) {
    operation.atomic = true;
    EXPECT_THROW(send_one(request(key)), idempotency::ProgramError);
    EXPECT_EQ(runs, 0);
}

TEST_F(AtMostOnceOnAsio, CopiesWaitWithoutAThread) {
    start_slow(key);
    for (int copy = 0; copy < 8; ++copy) {
        start(request(key, "slow"));
    }
    // Statements run in order, so each copy has begun to wait before this request claims its key.
    EXPECT_EQ(send_one(request(new_key())).status, 201);
    EXPECT_EQ(responses.size(), 1U);
    finish_slow_handlers();
    EXPECT_EQ(logged("replayed 201"), 8);
    EXPECT_EQ(runs, 2);
}

TEST_F(AtMostOnceOnAsio, RunsMoreKeyedHandlersAtOnceThanItHasThreads) {
    for (int started = 0; started < 8; ++started) {
        start_slow(new_key());
    }
    EXPECT_THAT(responses, ::testing::IsEmpty());
    finish_slow_handlers();
    EXPECT_EQ(logged("stored 201"), 8);
}

TEST_F(AtMostOnceOnAsio, BlockedStatementDoesNotBlockTheEventLoop) {
    std::optional<idempotency::Loan> only_connection(proxied_pool);
    start(request(key));
    EXPECT_EQ(send_one(request("")).status, 201);
    only_connection.reset();
    io.run();
    EXPECT_EQ(state(), "completed");
}

TEST_F(AtMostOnceOnAsio, ExceptionReachesTheCallerAndTheRetryIsRefused) {
    at_end = [] { throw std::out_of_range("a test"); };
    EXPECT_THROW(send_one(request(key)), std::out_of_range);
    EXPECT_EQ(code(send_one(request(key))), "outcome_unknown");
    EXPECT_EQ(runs, 1);
    EXPECT_EQ(hooks, 0);
}

TEST_F(AtMostOnceOnAsio, SendsAStatementAgainAfterALostReply) {
    at_end = [this] { proxy.cut_at(Proxy::Direction::to_client, 1); };
    const Response first = send_one(request(key));
    EXPECT_EQ(logged("retried 08006"), 1);
    expect_same_response(first, send_one(request(key)));
}

TEST_F(AtMostOnceOnAsio, DrainWaitsForRunningHandlersAndRefusesNewRequests) {
    start_slow(key);
    boost::asio::co_spawn(io, shut_down(), &rethrow);
    EXPECT_EQ(send_one(request(new_key())).status, 503);
    // Only shut_down() can end an event loop that has this work.
    const auto work = boost::asio::make_work_guard(io);
    finish_slow_handlers();
    EXPECT_EQ(responses.back().status, 201);
    EXPECT_EQ(keys(), 1);
    EXPECT_EQ(state(), "completed");
}

TEST_F(AtMostOnceOnAsio, DestructorWaitsForAResponseThatIsStoredLate) {
    at_end = [this] {
        proxy.lead_to("host=/nowhere");
        proxy.cut_at(Proxy::Direction::to_server, 1);
    };
    EXPECT_EQ(send_one(request(key)).status, 201);
    EXPECT_NE(state(), "completed");
    proxy.lead_to(database.conninfo());
    once.reset();
    EXPECT_EQ(state(), "completed");
}

#if BOOST_VERSION >= 107700  // older versions cannot cancel a coroutine
TEST_F(AtMostOnceOnAsio, CancelledRequestStillStoresItsResponse) {
    boost::asio::cancellation_signal signal;
    boost::asio::co_spawn(io, serve(request(key, "slow")),
                          boost::asio::bind_cancellation_slot(signal.slot(), &rethrow));
    run_until([this] { return runs == 1; });
    signal.emit(boost::asio::cancellation_type::terminal);
    finish_slow_handlers();
    EXPECT_EQ(state(), "completed");
}
#endif
