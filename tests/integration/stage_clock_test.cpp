// A stage with the application's clock, in both installations: keys are dated by that clock, and expire by it.
#include <cstdlib>

#include "stage_fixture.hpp"

namespace {

class StageClock : public StageTest, public ::testing::WithParamInterface<std::string> {
protected:
    StageClock() {
        if (GetParam() == "portable") {
            migrate("portable");
        }
        operation.ttl = std::chrono::hours(1);
        stage = std::make_unique<idempotency::Stage>(pool, options, [this] { return now; });
    }

    void migrate(const std::string& command) const {
        const std::string line = "'" SOURCE_FOLDER "/migrations/migrate' " + command + " '" + database.conninfo() + "'";
        EXPECT_EQ(std::system((line + " >/dev/null").c_str()), 0);
    }

    /// Expects that the key replays until the last microsecond of its ttl, and then starts a new life.
    /// @param rows how many rows the request has in idempotency_keys
    void expect_expiry_by_the_clock(const Handler& handler, int status, int rows = 1) {
        const Request keyed = request(new_key());
        const Response first = send(keyed, handler);
        EXPECT_EQ(first.status, status);
        EXPECT_EQ(keys_dated_now(), rows);

        now += operation.ttl - std::chrono::microseconds(1);
        expect_same_response(first, send(keyed, handler));

        now += std::chrono::microseconds(1);
        const Response second = send(keyed, handler);
        EXPECT_EQ(second.status, status);
        EXPECT_EQ(header(second, "Idempotent-Replay"), "");
        EXPECT_EQ(keys_dated_now(), rows);
    }

    [[nodiscard]] int keys_dated_now() const {
        const auto microseconds = std::chrono::floor<std::chrono::microseconds>(now.time_since_epoch()).count();
        return std::stoi(
            database.value("SELECT count(*) FROM idempotency_keys WHERE expires_at = created_at + interval '1 hour'"
                           " AND extract(epoch FROM created_at) * 1000000 = " +
                           std::to_string(microseconds)));
    }

    /// A handler with one step, after which it responds with `status`.
    [[nodiscard]] static Handler reserving(int status) {
        return [status](const Request&, Context& context) {
            context.step("reserve", [](Transaction& transaction) {
                write(transaction, "reserved");
                return "{}";
            });
            return Response::json(status, "{}");
        };
    }

    std::chrono::system_clock::time_point now = std::chrono::system_clock::now();
};

}  // namespace

INSTANTIATE_TEST_SUITE_P(Installation, StageClock, ::testing::Values("extension", "portable"),
                         [](const auto& test) { return test.param; });

TEST_P(StageClock, ExpiresASuccess) {
    expect_expiry_by_the_clock(creating(), 201);
    EXPECT_EQ(effects(), 2);
}

TEST_P(StageClock, ExpiresAFinalError) { expect_expiry_by_the_clock(responding(422), 422); }

TEST_P(StageClock, ExpiresTheKeyOfOneStatement) {
    database.value(
        "CREATE FUNCTION make() RETURNS json LANGUAGE sql"
        " AS $$ INSERT INTO effects VALUES ('made') RETURNING json '{}' $$");
    operation.statement = "SELECT 201 AS status, make() AS body";
    expect_expiry_by_the_clock({}, 201);
    EXPECT_EQ(effects(), 2);
}

TEST_P(StageClock, ExpiresARequestAndItsStep) {
    operation.in_steps = true;
    expect_expiry_by_the_clock(reserving(201), 201, 2);
    EXPECT_EQ(effects(), 2);
}

TEST_P(StageClock, ExpiresARequestThatFailedAfterItsStep) {
    operation.in_steps = true;
    const Request keyed = request(new_key());
    for (const int steps : {1, 2}) {
        EXPECT_EQ(send(keyed, reserving(503)).status, 503);
        EXPECT_EQ(keys_dated_now(), 2);
        EXPECT_EQ(effects(), steps);
        now += operation.ttl;
    }
}

TEST_P(StageClock, GivesAnExpiredKeyToAnotherRequest) {
    const std::string key = new_key();
    EXPECT_EQ(send(request(key), creating()).status, 201);
    EXPECT_EQ(code(send(request(key, "{}"), creating())), "idempotency_key_reuse");
    now += operation.ttl;
    EXPECT_EQ(send(request(key, "{}"), creating()).status, 201);
    EXPECT_EQ(keys_dated_now(), 1);
}

TEST_P(StageClock, DoesNotDependOnTheSessionsFormats) {
    database.value("ALTER DATABASE " + database.name() + " SET TimeZone = 'Asia/Kathmandu'");
    database.value("ALTER DATABASE " + database.name() + " SET DateStyle = 'German, DMY'");
    now = std::chrono::ceil<std::chrono::seconds>(now) + std::chrono::microseconds(7);
    expect_expiry_by_the_clock(creating(), 201);
}

TEST_P(StageClock, FarBehindLosesNoKeyToTheCleanup) {
    now -= std::chrono::years(1);
    const Request keyed = request(new_key());
    const Response first = send(keyed, creating());
    database.value("CALL idempotency_cleanup()");
    expect_same_response(first, send(keyed, creating()));
}

TEST_P(StageClock, ThatThrowsFailsTheRequestBeforeItsHandler) {
    stage = std::make_unique<idempotency::Stage>(
        pool, options, []() -> std::chrono::system_clock::time_point { throw std::runtime_error("no time"); });
    EXPECT_EQ(send(request(new_key()), creating()).status, 500);
    EXPECT_EQ(runs, 0);
}

TEST_P(StageClock, CanBeEmpty) {
    stage = std::make_unique<idempotency::Stage>(pool, options, nullptr);
    EXPECT_EQ(send(request(new_key()), creating()).status, 201);
}
