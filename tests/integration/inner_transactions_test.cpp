// Handlers with transactions, savepoints and locks of their own: a success has its rows, and an error has none.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include "stage_fixture.hpp"

namespace {

class HandlersOwnWork : public StageTest {
protected:
    /// Sends a request whose handler writes an order, does more, and responds with this status.
    /// @return the status that the client gets, and the rows
    std::string outcome(const std::string& key, const std::function<void(Transaction&)>& more, int status = 201) {
        database.value("TRUNCATE effects");
        const Response response = send(request(key), [&](const Request&, Context& context) {
            write(context.transaction(), "order");
            more(context.transaction());
            return status == 201 ? created() : context.problem(status, "refused", "A test.");
        });
        return std::to_string(response.status) + " " + notes();
    }

    void expect_with_and_without_key(const std::string& expected, const std::function<void(Transaction&)>& more,
                                     int status = 201) {
        EXPECT_EQ(outcome(new_key(), more, status), expected) << "with a key";
        EXPECT_EQ(outcome("", more, status), expected) << "without a key";
    }

    /// As a helper does that takes a PGconn*.
    [[nodiscard]] static Transaction inner_of(Transaction& outer) { return Transaction::begin(outer.native_handle()); }

    static void run_with_libpq(Transaction& transaction, const char* sql) {
        PQclear(PQexec(transaction.native_handle(), sql));
    }
};

}  // namespace

using InnerTransaction = HandlersOwnWork;
using TransactionControl = HandlersOwnWork;
using FailedStatement = HandlersOwnWork;
using AdvisoryLock = HandlersOwnWork;
using LocalSetting = HandlersOwnWork;

TEST_F(InnerTransaction, ThatFailsUndoesOnlyItsOwnWork) {
    expect_with_and_without_key("201 later,order,queued", [](Transaction& outer) {
        PGconn* const connection = outer.native_handle();
        outer.queue("INSERT INTO effects VALUES ('queued')");
        {
            Transaction inner = Transaction::begin(connection);
            write(inner, "bonus");
            EXPECT_THROW(inner.execute("SELECT 1 / 0"), idempotency::Error);
            EXPECT_THROW(inner.commit(), idempotency::Error);
        }
        write(outer, "later");
    });
}

TEST_F(InnerTransaction, CommitsWithTheRequest) {
    expect_with_and_without_key("201 bonus,order", [&](Transaction& outer) {
        inner_of(outer).execute_and_commit("INSERT INTO effects VALUES ('bonus')", {});
        EXPECT_EQ(effects(), 0);
    });
}

TEST_F(InnerTransaction, IsUndoneByAnErrorResponseAndTheLogSaysSo) {
    const auto counting = [](Transaction& outer) {
        inner_of(outer).execute_and_commit("INSERT INTO effects VALUES ('failed login')", {});
    };
    expect_with_and_without_key("403 ", counting, 403);
    EXPECT_EQ(logged("has rolled back an inner transaction"), 1);
}

TEST_F(InnerTransaction, CanHaveAnotherOne) {
    expect_with_and_without_key("201 middle,order", [](Transaction& outer) {
        Transaction middle = inner_of(outer);
        write(middle, "middle");
        {
            Transaction inner = inner_of(middle);
            write(inner, "inner");
        }
        middle.commit();
    });
}

TEST_F(InnerTransaction, CanEndWithAStatement) {
    expect_with_and_without_key("201 COMMIT,order", [](Transaction& outer) {
        for (const char* end : {"ROLLBACK", "COMMIT"}) {
            Transaction inner = inner_of(outer);
            write(inner, end);
            inner.execute(end);
        }
    });
}

TEST_F(InnerTransaction, DoesNotDropAStatementBehindItsEnd) {
    for (const std::string end : {"COMMIT", "ROLLBACK"}) {
        expect_with_and_without_key("500 ", [&](Transaction& outer) {
            inner_of(outer).execute(end + "; INSERT INTO effects VALUES ('behind')");
        });
    }
}

TEST_F(InnerTransaction, WhoseRollbackTakesOtherWorkAlongDoomsTheRequest) {
    expect_with_and_without_key("500 ", [](Transaction& outer) {
        const Transaction inner = inner_of(outer);
        write(outer, "beside");
    });
    EXPECT_EQ(logged("end it before you use the outer one again"), 2);
}

TEST_F(InnerTransaction, ThatIsStillOpenAtTheResponseDoomsTheRequest) {
    std::unique_ptr<Transaction> kept;
    expect_with_and_without_key("500 ", [&](Transaction& outer) {
        kept.reset(new Transaction(inner_of(outer)));
        write(*kept, "not committed");
    });
    EXPECT_THROW(write(*kept, "too late"), idempotency::Error);
}

TEST_F(TransactionControl, OfAHelperWithLibpqThatUndoesEarlierWorkIsNoSuccess) {
    for (const char* helper : {"BEGIN; INSERT INTO effects VALUES ('bonus'); ROLLBACK", "BEGIN; ROLLBACK; BEGIN"}) {
        SCOPED_TRACE(helper);
        expect_with_and_without_key("500 ", [&](Transaction& outer) { run_with_libpq(outer, helper); });
    }
}

TEST_F(TransactionControl, OfAHelperWithLibpqThatCommitsWorksWithoutAKey) {
    const auto helper = [](Transaction& outer) {
        run_with_libpq(outer, "BEGIN; SAVEPOINT s; ROLLBACK TO s; INSERT INTO effects VALUES ('bonus'); COMMIT");
    };
    EXPECT_EQ(outcome("", helper), "201 bonus,order");
    EXPECT_EQ(outcome(new_key(), helper), "500 ");
}

TEST_F(TransactionControl, OfAHelperWithLibpqCannotWriteAfterItsRollback) {
    const std::string insert = "INSERT INTO effects VALUES ('outside')";
    for (const std::vector<std::string>& texts : {std::vector<std::string>{"ROLLBACK", insert},
                                                  {"ROLLBACK; SELECT 1", insert},
                                                  {"ROLLBACK; " + insert},
                                                  {"BEGIN", "ROLLBACK", "BEGIN", insert, "COMMIT"},
                                                  {"ROLLBACK AND CHAIN", insert, "COMMIT"}}) {
        const auto helper = [&](Transaction& outer) {
            PGconn* const connection = outer.native_handle();
            for (const std::string& text : texts) {
                PQclear(PQexec(connection, text.c_str()));
            }
        };
        EXPECT_EQ(outcome(new_key(), helper), "500 ") << texts[0];
    }
}

TEST_F(TransactionControl, CannotWriteOutsideOfTheKey) {
    for (const std::vector<std::string>& restart :
         {std::vector<std::string>{"ROLLBACK", "BEGIN"}, {"/* hidden */ ROLLBACK", "BEGIN"}, {"ROLLBACK AND CHAIN"}}) {
        const auto restarting = [&](Transaction& transaction) {
            for (const std::string& sql : restart) {
                transaction.execute(sql);
            }
            write(transaction, "outside");
            transaction.commit();
        };
        EXPECT_EQ(outcome(new_key(), restarting), "500 ") << restart[0];
    }
}

TEST_F(TransactionControl, InATextWithSeveralStatementsIsNoSuccess) {
    expect_with_and_without_key("500 ", [](Transaction& transaction) {
        EXPECT_THROW(transaction.execute("SELECT 1; COMMIT"), idempotency::Error);
    });
}

TEST_F(TransactionControl, CannotHitTheSavepointOfTheStage) {
    for (const std::string name : {"operation", "idempotency_operation"}) {
        const auto saving = [&](Transaction& transaction) { transaction.execute("SAVEPOINT " + name); };
        EXPECT_EQ(outcome(new_key(), saving, 409), "409 ");
    }
}

TEST_F(FailedStatement, SuchAsCopyIsNoSuccess) {
    expect_with_and_without_key("500 ", [](Transaction& transaction) {
        EXPECT_THROW(transaction.execute("COPY effects FROM STDIN"), idempotency::Error);
    });
}

TEST_F(FailedStatement, ThatWasNeverSentKeepsTheQueue) {
    expect_with_and_without_key("201 order,queued", [](Transaction& transaction) {
        PGconn* const connection = transaction.native_handle();
        transaction.queue("INSERT INTO effects VALUES ('queued')");
        ASSERT_EQ(PQsendQuery(connection, "SELECT 1"), 1);
        EXPECT_THROW(write(transaction, "refused"), idempotency::Error);
        while (PGresult* const result = PQgetResult(connection)) {
            PQclear(result);
        }
    });
}

TEST_F(FailedStatement, ThatIsTemporaryIsNotStoredAsAFinalError) {
    const auto timing_out = [](Transaction& transaction) {
        EXPECT_THROW(transaction.execute("DO $$ BEGIN RAISE SQLSTATE '57014'; END $$"), idempotency::Error);
    };
    EXPECT_EQ(outcome(new_key(), timing_out, 409), "503 ");
    const auto in_a_savepoint = [&](Transaction& outer) {
        Transaction inner = inner_of(outer);
        timing_out(inner);
    };
    EXPECT_EQ(outcome(new_key(), in_a_savepoint, 409), "409 ");
    EXPECT_EQ(keys(), 0);
}

TEST_F(AdvisoryLock, ThatTheHandlerReleasesIsHeldUntilTheCommit) {
    const std::string locks =
        "SELECT count(*) FROM pg_locks JOIN pg_database ON database = oid"
        " WHERE locktype = 'advisory' AND datname = current_database()";
    for (const std::string lock : {"(7)", "(-7)", "(-1, 2)", "_shared(7)", "_shared(1, -2)"}) {
        SCOPED_TRACE(lock);
        expect_with_and_without_key("201 order", [&](Transaction& transaction) {
            transaction.execute("SELECT pg_advisory_lock" + lock);
            EXPECT_TRUE(transaction.execute("SELECT PG_ADVISORY_UNLOCK" + lock)[0][0].as<bool>());
            EXPECT_EQ(database.value("SELECT pg_try_advisory_xact_lock" + lock.substr(lock.find('('))), "f");
        });
        EXPECT_EQ(database.value(locks), "0");
    }
}

TEST_F(LocalSetting, LastsForTheRequest) {
    const auto settings_of = [](Transaction& transaction) {
        const char* const read =
            "SELECT concat_ws(' ', current_setting('role'), current_setting('search_path'),"
            " current_setting('statement_timeout'), nullif(current_setting('app.tenant', true), ''))";
        return transaction.execute(read)[0][0].as<std::string>();
    };
    expect_with_and_without_key("201 order", [&](Transaction& outer) {
        EXPECT_EQ(settings_of(outer), R"(none "$user", public 0)");
        outer.execute("SET LOCAL ROLE pg_monitor");  // it has no privileges on the keys
        outer.execute("SET LOCAL search_path = pg_catalog");
        outer.execute("SET LOCAL statement_timeout = '1h'");
        outer.execute("SELECT set_config('app.tenant', 'a', true)");
        inner_of(outer).execute_and_commit("SELECT 1", {});
        inner_of(outer).execute("SELECT 1");
        EXPECT_EQ(settings_of(outer), "pg_monitor pg_catalog 1h a");
    });
}
