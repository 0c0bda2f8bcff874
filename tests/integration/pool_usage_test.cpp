// A Pool reports its loans and waiters.
#include <sys/wait.h>
#include <unistd.h>

#include <future>
#include <thread>

#include "pool_fixture.hpp"

class PoolUsage : public PoolTest {
protected:
    static constexpr std::chrono::minutes patience{5};

    static void wait_for_waiters(const Pool& source, std::size_t waiters) {
        const auto deadline = std::chrono::steady_clock::now() + patience;
        while (source.usage().waiters != waiters) {
            ASSERT_LT(std::chrono::steady_clock::now(), deadline);
            std::this_thread::sleep_for(instant);
        }
    }

    static std::future<std::string> borrow_later(Pool& source) {
        return std::async(std::launch::async, [&source] { return backend_of(source); });
    }
};

TEST_F(PoolUsage, CountsLentConnectionsButNotIdleOnes) {
    EXPECT_EQ(pool.usage().loans, 0U);
    {
        const Loan first(pool);
        const Loan second(pool);
        EXPECT_EQ(pool.usage().loans, 2U);
        EXPECT_EQ(pool.usage().waiters, 0U);
    }
    EXPECT_EQ(pool.usage().loans, 0U);
}

TEST_F(PoolUsage, CountsCallersThatWaitForAFullPool) {
    Pool one(database.conninfo(), 1, {.acquire_timeout = patience});
    std::optional<Loan> loan(std::in_place, one);
    auto first = borrow_later(one);
    auto second = borrow_later(one);
    wait_for_waiters(one, 2);
    EXPECT_EQ(one.usage().loans, 1U);
    EXPECT_EQ(pool.usage().waiters, 0U);

    loan.reset();
    EXPECT_EQ(first.get(), second.get());
    EXPECT_EQ(one.usage().loans, 0U);
    EXPECT_EQ(one.usage().waiters, 0U);
}

TEST_F(PoolUsage, RunningLoginIsNoLoan) {
    Pool one(database.conninfo(), 1, {.acquire_timeout = patience});
    const Loan loan(pool);
    Transaction blocker = Transaction::begin(loan.connection);
    stall_logins(blocker);
    auto caller = borrow_later(one);
    wait_for_waiters(one, 1);
    EXPECT_EQ(one.usage().loans, 0U);
    blocker.commit();
    caller.get();
}

TEST_F(PoolUsage, BrokenConnectionEndsItsLoan) {
    EXPECT_THROW(value_in(pool, "SELECT pg_terminate_backend(pg_backend_pid())"), idempotency::Error);
    EXPECT_EQ(pool.usage().loans, 0U);
}

TEST_F(PoolUsage, ChildOfForkDoesNotCountTheLoansOfItsParent) {
    std::optional<Loan> loan(std::in_place, pool);
    const pid_t child = fork();
    if (child == 0) {
        const std::size_t inherited = pool.usage().loans;
        loan.reset();
        _exit(inherited == 0 && pool.usage().loans == 0 ? 0 : 1);
    }
    int status = -1;
    waitpid(child, &status, 0);
    EXPECT_EQ(status, 0);
    EXPECT_EQ(pool.usage().loans, 1U);
}
