// Prepared statements on connections that others use, too: applications that clean them, and poolers that share them.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <memory>

#include "idempotency/pool.hpp"
#include "test_database.hpp"

namespace {

/// One connection, as an application's own pool lends it.
class SharedConnection : public ::testing::Test, public idempotency::ConnectionSource {
protected:
    using Transaction = idempotency::Transaction;

    SharedConnection() { Transaction::prepare_statements(connection.get(), true); }

    PGconn* acquire() override { return connection.get(); }
    void release(PGconn*) noexcept override { run(clean.c_str()); }

    void run(const char* sql) const { PQclear(PQexec(connection.get(), sql)); }

    /// Reads in one transaction, and counts how often it runs.
    int runs_of_a_handler() {
        int runs = 0;
        ConnectionSource::run([&](Transaction& transaction) {
            ++runs;
            EXPECT_EQ(transaction.execute(select)[0][0].as<std::string>(), "a text");
            EXPECT_EQ(transaction.execute("SELECT 2")[0][0].as<int>(), 2);
        });
        return runs;
    }

    [[nodiscard]] std::string names(const std::string& text) const {
        const std::unique_ptr<PGresult, decltype(&PQclear)> result(
            PQexec(
                connection.get(),
                ("SELECT string_agg(name, ' ') FROM pg_prepared_statements WHERE statement = '" + text + "'").c_str()),
            PQclear);
        return PQgetvalue(result.get(), 0, 0);
    }

    static constexpr const char* select = "SELECT text 'a text'";

    TestDatabase database;
    std::unique_ptr<PGconn, decltype(&PQfinish)> connection{PQconnectdb(database.conninfo().c_str()), PQfinish};
    std::string clean = "SELECT 1";
};

}  // namespace

TEST_F(SharedConnection, MayBeCleanedByTheApplication) {
    for (const char* command : {"DISCARD ALL", "DEALLOCATE ALL", "DO 'BEGIN EXECUTE ''DEALLOCATE ALL''; END'"}) {
        clean = command;
        for (int i = 0; i < 3; ++i) {
            EXPECT_EQ(runs_of_a_handler(), 1) << command;
        }
    }
}

TEST_F(SharedConnection, MayBeCleanedBeforeATransactionOfTheApplication) {
    for (int i = 0; i < 2; ++i) {
        run("BEGIN");
        EXPECT_EQ(Transaction(connection.get()).execute("SELECT 3")[0][0].as<int>(), 3);
        run("COMMIT");
        run("DISCARD ALL");
    }
}

TEST_F(SharedConnection, MayBeReset) {
    EXPECT_EQ(runs_of_a_handler(), 1);
    PQreset(connection.get());
    run("BEGIN");
    EXPECT_EQ(Transaction(connection.get()).execute(select)[0][0].as<std::string>(), "a text");
}

TEST_F(SharedConnection, HasNamesThatBelongToTheText) {
    runs_of_a_handler();
    const std::string name = names("SELECT 2");
    PQreset(connection.get());
    Transaction(connection.get()).execute("SELECT 4");  // takes the place of another one
    runs_of_a_handler();
    EXPECT_EQ(names("SELECT 2").substr(0, 48), name.substr(0, 48));
    EXPECT_NE(names("SELECT 4").substr(0, 48), name.substr(0, 48));
}

TEST_F(SharedConnection, WorksIfSomebodyElseHasPreparedTheSameText) {
    runs_of_a_handler();
    const std::string name = names("BEGIN");
    PQreset(connection.get());
    run(("PREPARE \"" + name + "\" AS SELECT 1").c_str());
    EXPECT_EQ(runs_of_a_handler(), 1);
    EXPECT_EQ(names("SELECT 2"), "") << "nothing more is prepared there";
}

TEST_F(SharedConnection, PreparesNothingIfTheApplicationSaysSo) {
    Transaction::prepare_statements(connection.get(), false);
    runs_of_a_handler();
    EXPECT_EQ(names("SELECT 2"), "");
    Transaction::prepare_statements(connection.get(), true);
    runs_of_a_handler();
    EXPECT_NE(names("SELECT 2"), "");
}
