// The example of an asynchronous driver, through a proxy that can cut its connections.
// Run by tests/integration/run.sh.
#include "../../client/examples/asio_driver.hpp"

#include <boost/asio/co_spawn.hpp>
#include <boost/asio/io_context.hpp>

#include "proxy.hpp"
#include "stage_fixture.hpp"

namespace {

class AsioExample : public StageTest {
protected:
    /// Sends this many concurrent requests with the key, in one thread.
    std::vector<Response> send_all(int count) {
        boost::asio::io_context io;
        std::vector<Response> responses;
        for (int sent = 0; sent < count; ++sent) {
            boost::asio::co_spawn(
                io, driver.handle(operation, actor, request(key), std::bind_front(&AsioExample::create, this)),
                [&](const std::exception_ptr& exception, Response response) {
                    EXPECT_FALSE(exception);
                    responses.push_back(std::move(response));
                });
        }
        io.run();
        return responses;
    }

    Response send_one() { return send_all(1).at(0); }

    boost::asio::awaitable<Response> create(example::Transaction& transaction, const Request&,
                                            idempotency::BasicContext& context) {
        const bool is_first = ++runs == 1;
        context.on_commit([this] { effects_at_hooks.push_back(effects()); });
        const example::Values values{note};
        co_await transaction.run("INSERT INTO effects VALUES ($1)", values);
        for (const std::string& sql : is_first ? first_run : std::vector<std::string>()) {
            try {
                co_await transaction.run(sql);
            } catch (const idempotency::Error&) {
                if (!catches) {
                    throw;
                }
            }
        }
        if (is_first && at_end) {
            at_end();
        }
        co_return status < 400 ? Response::json(status, "{}") : context.problem(status, "refused", "A test.");
    }

    void expect_one_effect() {
        EXPECT_EQ(effects(), 1);
        EXPECT_THAT(effects_at_hooks, ::testing::ElementsAre(1));
    }

    void expect_no_effect() {
        EXPECT_EQ(effects(), 0);
        EXPECT_THAT(effects_at_hooks, ::testing::ElementsAre());
    }

    Proxy proxy{database.conninfo()};
    example::Database driver{proxy.conninfo(), {.observer = &observer}};
    std::string key = new_key();

    // The script of the handler.
    std::string note = "created";
    std::vector<std::string> first_run;  ///< statements that only its first run has
    bool catches = false;
    std::function<void()> at_end;  ///< of its first run
    int status = 201;

    std::vector<int> effects_at_hooks;
};

}  // namespace

TEST_F(AsioExample, ReplaysAResponse) {
    const Response first = send_one();
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, send_one());
    expect_one_effect();
}

TEST_F(AsioExample, CommitsARequestWithoutAKey) {
    key = "";
    EXPECT_EQ(send_one().status, 201);
    expect_one_effect();
}

TEST_F(AsioExample, ConcurrentRetriesWaitWithoutAConnection) {
    std::string transactions;
    at_end = [&] {
        transactions = database.value(
            "SELECT count(xact_start) FROM pg_stat_activity WHERE datname = current_database()"
            " AND backend_type = 'client backend' AND pid <> pg_backend_pid()");
    };
    for (const Response& response : send_all(10)) {
        EXPECT_EQ(response.status, 201);
    }
    EXPECT_EQ(logged("replayed"), 9);
    expect_one_effect();
    EXPECT_EQ(transactions, "1");
}

TEST_F(AsioExample, StoresAFinalErrorWithoutItsEffect) {
    first_run = {"SELECT 1 / 0"};
    catches = true;
    status = 422;
    const Response first = send_one();
    EXPECT_EQ(first.status, 422);
    expect_same_response(first, send_one());
    expect_no_effect();
}

TEST_F(AsioExample, RefusesASuccessAfterAFailedStatement) {
    first_run = {"SELECT 1 / 0", "SELECT 1"};
    catches = true;
    key = "";
    EXPECT_EQ(send_one().status, 500);
    expect_no_effect();
}

TEST_F(AsioExample, LetsAHandlerGoOnAfterItsSavepoint) {
    first_run = {"SAVEPOINT own", "SELECT 1 / 0", "ROLLBACK TO own"};
    catches = true;
    EXPECT_EQ(send_one().status, 201);
    expect_one_effect();
}

TEST_F(AsioExample, CommitsNothingAfterARollbackOfTheHandler) {
    first_run = {"ROLLBACK", "INSERT INTO effects VALUES ('outside')"};
    EXPECT_EQ(send_one().status, 500);
    expect_no_effect();
}

TEST_F(AsioExample, RunsAgainAfterADeadlockThatTheHandlerHasCaught) {
    first_run = {"DO $$ BEGIN RAISE deadlock_detected; END $$", "SELECT 1"};
    catches = true;
    EXPECT_EQ(send_one().status, 201);
    EXPECT_EQ(runs, 2);
    expect_one_effect();
}

TEST_F(AsioExample, RunsAgainAfterItsSessionWasEnded) {
    first_run = {"SELECT pg_terminate_backend(pg_backend_pid())"};
    EXPECT_EQ(send_one().status, 201);
    expect_one_effect();
}

TEST_F(AsioExample, HasOneEffectAndOneHookWhereverTheConnectionIsCut) {
    for (const auto direction : {Proxy::Direction::to_server, Proxy::Direction::to_client}) {
        bool was_cut = true;
        for (int message = 1; was_cut; ++message) {
            SCOPED_TRACE(message);
            key = new_key();
            runs = 0;
            effects_at_hooks.clear();
            database.value("DELETE FROM effects");
            at_end = [&] { proxy.cut_at(direction, message); };
            EXPECT_EQ(send_one().status, 201);
            expect_one_effect();
            was_cut = proxy.cut();
        }
        proxy.cut_at(direction, 0);
    }
    EXPECT_GT(logged("in_doubt"), 0);
}

TEST_F(AsioExample, DoesNotRunAgainAfterALostCommitWithoutAKey) {
    key = "";
    at_end = [this] { proxy.cut_at(Proxy::Direction::to_client, 1); };
    EXPECT_EQ(code(send_one()), "outcome_unknown");
    EXPECT_EQ(runs, 1);
}

TEST_F(AsioExample, RespondsWith503WithoutADatabase) {
    driver = example::Database("host=/nowhere", {.observer = &observer});
    EXPECT_EQ(send_one().status, 503);
}

TEST_F(AsioExample, SendsMoreThanASocketHolds) {
    note.assign(std::size_t{4} * 1024 * 1024, 'a');
    EXPECT_EQ(send_one().status, 201);
    EXPECT_EQ(database.value("SELECT length(note) FROM effects"), std::to_string(note.size()));
}

TEST_F(AsioExample, RefusesWhatItLeavesOut) {
    first_run = {"COPY effects TO STDOUT"};
    EXPECT_EQ(send_one().status, 500);
    note = std::string("a\0b", 3);
    EXPECT_EQ(send_one().status, 500);
    operation.in_steps = true;
    EXPECT_EQ(send_one().status, 500);
    EXPECT_EQ(logged("no COPY") + logged("22021") + logged("no steps"), 3);
    expect_no_effect();
}
