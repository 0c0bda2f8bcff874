// StageOptions::deadline: without it, each of these requests would wait much longer, or for ever.
// Run by tests/integration/run.sh.
#include <signal.h>

#include <thread>

#include "ends_before.hpp"
#include "stage_fixture.hpp"

namespace {

class StageDeadline : public StageTest {
protected:
    StageDeadline() {
        options.deadline = std::chrono::milliseconds(300);
        use(patient);
    }

    void expect_nothing_changed(const Response& response) const {
        EXPECT_EQ(response.status, 503);
        EXPECT_EQ(code(response), "service_unavailable");
        EXPECT_THAT(response.body, ::testing::HasSubstr("Nothing was changed"));
        EXPECT_EQ(keys(), 0);
    }

    /// One connection, and no limit for anything.
    idempotency::Pool patient{database.conninfo(),
                              1,
                              {.lock_timeout = std::chrono::milliseconds(0), .acquire_timeout = std::chrono::hours(1)}};
};

}  // namespace

TEST_F(StageDeadline, EndsTheWaitForAConnection) {
    idempotency::Pool single(database.conninfo(), 1, {.acquire_timeout = std::chrono::seconds(30)});
    use(single);
    const idempotency::Loan only_one(single);
    const EndsBefore acquire_timeout(std::chrono::seconds(30));
    expect_nothing_changed(send(request(new_key()), creating()));
    EXPECT_EQ(runs, 0);
}

TEST_F(StageDeadline, EndsTheWaitForALock) {
    database.value("INSERT INTO effects VALUES ('locked')");
    pool.run([&](idempotency::Transaction& transaction) {
        transaction.execute("SELECT * FROM effects FOR UPDATE");
        expect_nothing_changed(send(request(new_key()), [](const Request&, Context& context) {
            context.transaction().execute("UPDATE effects SET note = 'mine'");
            return Response{204, {}, ""};
        }));
    });
}

TEST_F(StageDeadline, EndsTheWaitForTheFirstRequestWithTheKey) {
    const std::string key = new_key();
    idempotency::Stage without_limit(pool, {.observer = &observer});
    const auto authenticate = [this](const Request&) { return actor; };
    const Response first =
        without_limit.handle(operation, authenticate, request(key), [&](const auto& made, auto& context) {
            expect_nothing_changed(send(request(key), creating()));
            return creating()(made, context);
        });
    EXPECT_EQ(first.status, 201);
    EXPECT_EQ(runs, 1);
}

TEST_F(StageDeadline, EndsNewAttempts) {
    options.tx_retry_max = 1'000'000;
    use(patient);
    expect_nothing_changed(send(request(new_key()), [](const Request&, Context& context) {
        raise(context, "40001");
        return Response{204, {}, ""};
    }));
}

TEST_F(StageDeadline, EndsTheWaitForAServerThatStandsStill) {
    pid_t server = 0;
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        server = context.transaction().execute("SELECT pg_backend_pid()")[0][0].as<pid_t>();
        kill(server, SIGSTOP);
        context.transaction().execute("INSERT INTO effects VALUES ('late')");
        return Response{204, {}, ""};
    });
    kill(server, SIGCONT);
    expect_nothing_changed(response);
}

TEST_F(StageDeadline, LetsAHandlerThatGoesOnCommitNothing) {
    const std::string key = new_key();
    expect_nothing_changed(send(request(key), [](const Request&, Context& context) {
        Transaction& transaction = context.transaction();
        EXPECT_THROW(transaction.execute("SELECT pg_sleep(3600)"), idempotency::Error);
        EXPECT_THROW(write(transaction, "late"), idempotency::Error);
        EXPECT_THROW(transaction.commit(), idempotency::Error);
        return created();
    }));
    options.deadline = {};
    use(patient);
    EXPECT_EQ(send(request(key), creating()).status, 201);
    EXPECT_EQ(notes(), "created");
}

TEST_F(StageDeadline, BeginsAfterAuthenticate) {
    const auto slow = [&](const Request&) {
        std::this_thread::sleep_for(options.deadline);
        return actor;
    };
    const auto send_one = [&] { return stage->handle(operation, slow, request(new_key()), creating()); };
    EXPECT_EQ(status_with_enough_time(patient, send_one), 201);
}

TEST_F(StageDeadline, CanBeTheLongestDuration) {
    options.deadline = std::chrono::milliseconds::max();
    use(patient);
    EXPECT_EQ(send(request(new_key()), creating()).status, 201);
}
