// Deadlines: a lock that nobody releases, a server that stands still, and a pool without a free connection.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>
#include <signal.h>

#include <chrono>

#include "ends_before.hpp"
#include "idempotency/pool.hpp"
#include "test_database.hpp"

namespace {

using Clock = std::chrono::steady_clock;

/// A server process that stands still, as if the machine did. It goes on at the end of the scope.
class Frozen {
public:
    explicit Frozen(pid_t process) : process_(process) { EXPECT_EQ(kill(process_, SIGSTOP), 0); }
    ~Frozen() { kill(process_, SIGCONT); }
    Frozen(const Frozen&) = delete;
    Frozen& operator=(const Frozen&) = delete;

private:
    pid_t process_;
};

class Deadline : public ::testing::Test {
protected:
    using Error = idempotency::Error;
    using Loan = idempotency::Loan;
    using Transaction = idempotency::Transaction;

    /// Long enough to begin in time on a slow machine.
    static Clock::time_point soon() { return Clock::now() + std::chrono::seconds(5); }

    /// The SQLSTATE that `work` throws.
    template <typename Work>
    static std::string error_of(Work work) {
        try {
            work();
        } catch (const Error& error) {
            return error.sqlstate();
        }
        return "";
    }

    static pid_t server_process(Transaction& transaction) {
        return transaction.execute("SELECT pg_backend_pid()")[0][0].as<pid_t>();
    }

    [[nodiscard]] std::string principals() const { return database.value("SELECT count(*) FROM principals"); }

    static constexpr const char* insert = "INSERT INTO principals (id) VALUES (gen_random_uuid())";

    TestDatabase database;
    idempotency::Pool pool{database.conninfo(), 2, {.lock_timeout = std::chrono::hours(1)}};
};

}  // namespace

TEST_F(Deadline, EndsTheWaitForALockAndTheServersWaitToo) {
    const Loan holder(pool);
    Transaction holding = Transaction::begin(holder.connection);
    holding.execute("SELECT FROM pg_advisory_xact_lock(7)");
    {
        const auto deadline = soon();
        const Loan loan(pool, deadline);
        Transaction transaction = Transaction::begin(loan.connection, deadline);
        transaction.execute(insert);
        EXPECT_EQ(error_of([&] { transaction.execute("SELECT FROM pg_advisory_xact_lock(7)"); }), "57014");
        EXPECT_EQ(transaction.failure(), "57014");
        EXPECT_EQ(error_of([&] { transaction.commit(); }), "57014");
    }
    database.wait_until("SELECT count(*) = 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted");
    EXPECT_EQ(principals(), "0");
}

TEST_F(Deadline, HoldsWhileTheServerStandsStill) {
    const auto deadline = soon();
    const Loan loan(pool, deadline);
    Transaction transaction = Transaction::begin(loan.connection, deadline);
    const Frozen frozen(server_process(transaction));
    // More than the socket takes, so that not even sending ends.
    EXPECT_EQ(error_of([&] { transaction.execute("SELECT length($1)", {std::string(50'000'000, 'x')}); }), "57014");
}

TEST_F(Deadline, HoldsForTheRollback) {
    pid_t process = 0;
    {
        const auto deadline = soon();
        const Loan loan(pool, deadline);
        Transaction transaction = Transaction::begin(loan.connection, deadline);
        transaction.execute(insert);
        process = server_process(transaction);
        kill(process, SIGSTOP);
    }
    kill(process, SIGCONT);
    pool.run([&](Transaction& transaction) { EXPECT_NE(server_process(transaction), process) << "not used again"; });
    EXPECT_EQ(principals(), "0");
}

TEST_F(Deadline, LeavesTheOutcomeInDoubtOnceCommitWasSent) {
    const auto deadline = soon();
    const Loan loan(pool, deadline);
    Transaction transaction = Transaction::begin(loan.connection, deadline);
    transaction.execute(insert);
    const Frozen frozen(server_process(transaction));
    EXPECT_EQ(error_of([&] { transaction.commit(); }), "08007");
}

TEST_F(Deadline, ThatHasPassedSendsNothing) {
    const Loan loan(pool);
    {
        Transaction transaction = Transaction::begin(loan.connection, Clock::now());
        EXPECT_EQ(error_of([&] { transaction.execute(insert); }), "57014");
    }
    EXPECT_EQ(PQtransactionStatus(loan.connection), PQTRANS_IDLE);
}

TEST_F(Deadline, ThatIsKeptChangesNothing) {
    const auto deadline = Clock::now() + std::chrono::hours(1);
    const Loan loan(pool, deadline);
    {
        Transaction transaction = Transaction::begin(loan.connection, deadline);
        transaction.queue("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        EXPECT_EQ(transaction.execute("SELECT length($1)", {std::string(5'000'000, 'x')})[0][0].as<int>(), 5'000'000);
        transaction.execute(insert);
        transaction.commit();
    }
    EXPECT_EQ(PQisnonblocking(loan.connection), 0);
    Transaction transaction = Transaction::begin(loan.connection, deadline);
    EXPECT_EQ(transaction.execute_and_commit("SELECT count(*) FROM principals", {})[0][0].as<int>(), 1);
}

TEST_F(Deadline, HoldsForAFreeConnection) {
    idempotency::Pool single(database.conninfo(), 1, {.acquire_timeout = std::chrono::seconds(30)});
    const Loan lent(single);
    const EndsBefore acquire_timeout(std::chrono::seconds(30));
    EXPECT_EQ(error_of([&] { const Loan another(single, Clock::now() + std::chrono::milliseconds(10)); }), "08001");
}

TEST_F(Deadline, IsLeftToAnApplicationsOwnSource) {
    struct Own final : idempotency::ConnectionSource {
        explicit Own(const std::string& conninfo) : connection(PQconnectdb(conninfo.c_str())) {}
        ~Own() override { PQfinish(connection); }
        PGconn* acquire() override { return connection; }
        void release(PGconn*) noexcept override {}
        PGconn* connection;
    } own(database.conninfo());
    EXPECT_EQ(Loan(own, soon()).connection, own.connection);
}
