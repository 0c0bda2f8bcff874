// How the callers of a Pool wait: in order for a connection, and with which lock_timeout for a lock.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <functional>
#include <future>

#include "pool_fixture.hpp"
#include "proxy.hpp"

using OwnLockTimeout = PoolTest;

class WaitingCaller : public PoolTest {
protected:
    using Clock = std::chrono::steady_clock;

    void borrow(int caller) {
        const Loan loan(roomy, Clock::now() + std::chrono::hours(1));
        served.push_back(caller);
    }

    /// Each caller starts a login, which shows us that it waits. Those logins stall, so all share the connection that
    /// `give_back` returns to the pool.
    void with_four_waiting(const std::function<void()>& give_back) {
        std::vector<std::future<void>> callers;
        pool.run([&](Transaction& blocker) {
            stall_logins(blocker);
            const std::string stalled =
                "SELECT count(*) FROM pg_locks WHERE relation = 'pg_db_role_setting'::regclass AND NOT granted";
            for (int caller = 1; caller <= 4; ++caller) {
                callers.push_back(std::async(std::launch::async, [this, caller] { borrow(caller); }));
                while (blocker.execute(stalled)[0][0].as<int>() < caller) {
                    ASSERT_EQ(callers.back().wait_for(instant), std::future_status::timeout);
                }
            }
            give_back();
            callers.clear();  // waits for them
        });
    }

    Pool roomy{database.conninfo() + " connect_timeout=300", 8, {.acquire_timeout = std::chrono::minutes(1)}};
    std::vector<int> served;
};

TEST_F(OwnLockTimeout, IsReplacedOnlyIfThereIsNoneOrThePoolHasAChosenOne) {
    const std::string of_role = limited_conninfo(-1);
    database.value("ALTER ROLE limited_" + database.name() + " SET lock_timeout = '7s'");
    Proxy pooler(of_role);
    pooler.hide_process_ids();
    Proxy pooler_without_limit(database.conninfo());
    pooler_without_limit.hide_process_ids();
    const auto in_transaction = [](const std::string& conninfo, idempotency::PoolOptions chosen) {
        std::string seen;
        Pool(conninfo, 1, chosen).run([&](Transaction& transaction) {
            seen = transaction.execute("SHOW lock_timeout")[0][0].text();
        });
        return seen;
    };
    const std::chrono::seconds five{5};
    const auto keep = idempotency::PoolOptions::keep_lock_timeout;
    const std::pair<std::string, std::string> settings[] = {
        {of_role, "7s"},
        {of_role + " options=-clock_timeout=8s", "8s"},
        {pooler.conninfo(), "7s"},
        {database.conninfo(), "0"},
        {pooler_without_limit.conninfo(), "0"},
    };
    for (const auto& [conninfo, own] : settings) {
        SCOPED_TRACE(conninfo);
        for (const bool is_declared : {false, true}) {
            EXPECT_EQ(in_transaction(conninfo, {.transaction_pooler = is_declared}), own == "0" ? "5s" : own);
            EXPECT_EQ(in_transaction(conninfo, {.lock_timeout = five, .transaction_pooler = is_declared}), "5s");
            EXPECT_EQ(in_transaction(conninfo, {.lock_timeout = {}, .transaction_pooler = is_declared}), "0");
            EXPECT_EQ(in_transaction(conninfo, {.lock_timeout = keep, .transaction_pooler = is_declared}), own);
        }
    }
}

TEST_F(WaitingCaller, IsServedInOrderAlthoughItsLoginIsSlow) {
    std::optional<Loan> busy(std::in_place, roomy);
    with_four_waiting([&] {
        busy.reset();
        borrow(5);
    });
    EXPECT_THAT(served, ::testing::ElementsAre(1, 2, 3, 4, 5));
}

TEST_F(WaitingCaller, KeepsItsPlaceAfterAMissedDeadline) {
    std::optional<Loan> busy(std::in_place, roomy);
    std::optional<Loan> late(std::in_place, roomy);
    with_four_waiting([&] {
        // On a slow machine, the deadline can pass before the statement is sent.
        while (PQpipelineStatus(late->connection) == PQ_PIPELINE_OFF) {
            const auto deadline = Clock::now() + std::chrono::milliseconds(50);
            EXPECT_THROW(Transaction::begin(late->connection, deadline).execute("SELECT pg_sleep(60)"),
                         idempotency::Error);
        }
        late.reset();
        busy.reset();
    });
    EXPECT_THAT(served, ::testing::ElementsAre(1, 2, 3, 4));
}

TEST_F(WaitingCaller, GivesUpWhileThereIsStillTimeForALoan) {
    using namespace std::chrono_literals;
    Pool single(database.conninfo(), 1, {.acquire_timeout = 1min});
    value_in(single, "SELECT pg_sleep(0.5)");
    const Loan busy(single);
    const auto began_at = Clock::now();
    EXPECT_THROW(Loan(single, began_at + 2s), idempotency::Error);
    const auto waited = Clock::now() - began_at;
    EXPECT_GE(waited, 1s);  // half of its time
    EXPECT_LT(waited, 2s);
}

TEST_F(WaitingCaller, PassesACallerWhoseWriteCheckGetsNoReply) {
    std::optional<Proxy> proxy(std::in_place, database.conninfo());
    Pool shared(proxy->conninfo(), 2, {.acquire_timeout = std::chrono::hours(1)});
    std::optional<Loan> silent(std::in_place, shared);
    PQclear(PQexec(silent->connection, "SET TRANSACTION READ ONLY; DELETE FROM effects"));
    proxy->stall_open_connections();
    const std::string healthy = backend_of(shared);
    silent.reset();  // the first caller gets this connection, and checks it because of the refused write

    std::promise<std::string> first;
    const auto ask = [&] { first.set_value(backend_of(shared)); };
    const std::future<void> callers[] = {std::async(std::launch::async, ask), std::async(std::launch::async, ask)};
    std::future<std::string> backend = first.get_future();
    const bool is_served = backend.wait_for(std::chrono::minutes(1)) == std::future_status::ready;
    proxy.reset();  // ends the check
    ASSERT_TRUE(is_served);
    EXPECT_EQ(backend.get(), healthy);
}
