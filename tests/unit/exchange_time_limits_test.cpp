// A time limit can look like a lost connection, and a handler that it has cut off must not run again.
#include <thread>

#include "exchange_fixture.hpp"

namespace exchange_test {
namespace {

using namespace std::chrono_literals;

class TimeLimit : public ExchangeTest {
protected:
    /// Makes the attempt that is open a long one.
    static void wait() { std::this_thread::sleep_for(2ms); }

    /// A request whose handler runs now, under an idle_in_transaction_session_timeout as PostgreSQL shows it.
    Driven& running_under(const std::string& limit) {
        Driven& driven = started();
        driven.begins();
        driven.done({"run", {}, {}, {}, "{}", limit});
        EXPECT_EQ(driven.done(), "handle");
        return driven;
    }

    void expect_limits_in_log() const {
        for (const char* text : {"idempotency.idle_timeout", "idle_in_transaction_session_timeout",
                                 "transaction_timeout", "pooler", "atomic = false"}) {
            EXPECT_THAT(log.details, HasSubstr(text));
        }
    }
};

class LongAttempt : public TimeLimit {
protected:
    LongAttempt() { ShortAttempts::last_up_to(1ms); }
};

TEST_F(TimeLimit, AShortAttemptLastsUpToOneSecond) { EXPECT_EQ(short_attempts.usual, 1s); }

TEST_F(TimeLimit, ALossAfterAShorterIdleLimitEndsTheRequest) {
    Driven& one = running_under("1ms");
    wait();
    one.fails("08006");
    EXPECT_EQ(one.claims(), "respond 503");
    expect_limits_in_log();
}

TEST_F(TimeLimit, ALossBeforeTheIdleLimitGetsANewRun) {
    for (const char* limit : {"0", "600001ms", "1s", "1min", "1h", "1d"}) {
        Driven& one = running_under(limit);
        wait();
        one.fails("08006");
        EXPECT_EQ(one.claims(), "handle") << limit;
        one.handles(500);
    }
}

TEST_F(TimeLimit, TheSqlstateOfALimitNamesTheSettings) {
    EXPECT_EQ(running().fails("25P04"), "respond 503");
    expect_limits_in_log();
}

TEST_F(LongAttempt, DoesNotRunAgainAfterAnyKindOfLoss) {
    for (const char* sqlstate : {"08006", "08007", "57P01", "57P05"}) {
        Driven& one = running_under("1800000");
        wait();
        one.fails(sqlstate);
        EXPECT_EQ(one.claims(), "respond 503") << sqlstate;
    }
    expect_limits_in_log();
}

TEST_F(LongAttempt, DoesNotRunAgainWithoutAKey) {
    operation.keyed = false;
    Driven& one = started();
    ASSERT_EQ(one.done(), "handle");
    wait();
    one.fails("08006");
    EXPECT_EQ(one.done(), "respond 503");
}

TEST_F(LongAttempt, OfAStepDoesNotRunAgain) {
    operation.in_steps = true;
    Driven& around = running();
    Driven& step = step_of(around, "charge");
    ASSERT_EQ(step.claims(), "handle");
    wait();
    step.fails("08006");
    step.claims();
    EXPECT_THROW(step.result(), Error);
    EXPECT_EQ(around.handles(201), "respond 503");
    expect_limits_in_log();
}

TEST_F(LongAttempt, OfOneStatementDoesNotRunAgain) {
    operation.statement = "SELECT 201 AS status";
    for (const char* sqlstate : {"08007", "25P04"}) {
        Driven& one = started();
        one.begins();
        ASSERT_EQ(one.done(), "statement and commit");
        wait();
        one.fails(sqlstate);
        EXPECT_EQ(one.claims(), "respond 503") << sqlstate;
    }
}

TEST_F(LongAttempt, RunsAgainAfterAConflict) {
    Driven& one = running();
    wait();
    one.fails("40001");
    EXPECT_EQ(one.claims(), "handle");
}

TEST_F(LongAttempt, CountsOnlyUntilTheFailureThatItsDriverHasNoted) {
    const Clock::time_point at_once = Clock::now();
    Driven& one = running();
    wait();
    one.exchange.note_failure_time(at_once);
    one.fails("08006");
    ASSERT_EQ(one.claims(), "handle");
    wait();
    one.fails("08006");
    EXPECT_EQ(one.claims(), "respond 503");
}

TEST_F(LongAttempt, IsTriedAgainIfItsHandlerHasNotBegun) {
    Driven& one = started();
    one.begins();
    ASSERT_EQ(one.says("run"), "savepoint");
    wait();
    one.fails("08006");
    EXPECT_EQ(one.claims(), "handle");
}

TEST_F(LongAttempt, GetsItsResponseIfTheLostCommitHasSucceeded) {
    Driven& one = running();
    wait();
    one.handles(201);
    one.fails("08007");
    one.begins();
    EXPECT_EQ(one.says("committed", 201), "respond 201");
}

TEST_F(LongAttempt, StoresAResponseThatNeedsNoNewRun) {
    Driven& one = running();
    wait();
    one.handles(201, {.has_statement = false});
    one.fails("08006");
    EXPECT_EQ(one.claims(), "close and commit");
}

}  // namespace
}  // namespace exchange_test
