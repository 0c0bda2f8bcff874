// Statements on an application's own connection: parameters of every type, and rows by the names of their columns.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <memory>

#include "idempotency/transaction.hpp"
#include "test_database.hpp"

using idempotency::Error;
using idempotency::Parameter;
using idempotency::Transaction;

namespace {

class OwnTransaction : public ::testing::Test {
protected:
    OwnTransaction() { PQclear(PQexec(connection.get(), "BEGIN")); }

    void run(const char* sql) {
        ASSERT_EQ(PQresultStatus(Result(PQexec(connection.get(), sql), PQclear).get()), PGRES_COMMAND_OK);
    }
    [[nodiscard]] std::string principals() const { return database.value("SELECT count(*) FROM principals"); }

    static constexpr const char* insert = "INSERT INTO principals (id) VALUES (gen_random_uuid())";

    /// The SQLSTATE that `work` throws.
    template <typename Work>
    static std::string sqlstate(Work work) {
        try {
            work();
        } catch (const Error& error) {
            return error.sqlstate();
        }
        return "";
    }

    using Result = std::unique_ptr<PGresult, decltype(&PQclear)>;

    TestDatabase database;
    std::unique_ptr<PGconn, decltype(&PQfinish)> connection{PQconnectdb(database.conninfo().c_str()), PQfinish};
    Transaction transaction{connection.get()};
};

enum class Colour { red, green, blue };
template <typename... Types>
constexpr bool none_is_a_parameter = (!std::constructible_from<Parameter, Types> && ...);
static_assert(none_is_a_parameter<Colour>, "neither its name nor its number is sure to be meant");
static_assert(none_is_a_parameter<int*, const std::string*, const unsigned char*>, "it would become true");
static_assert(std::convertible_to<std::int8_t, Parameter> && std::convertible_to<char*, Parameter>);

/// A nullable wrapper of an application, with a size like a container.
struct Maybe {
    using value_type = int;
    Maybe() = default;
    explicit Maybe(int given) : value(given) {}
    [[nodiscard]] std::size_t size() const { return value ? 1 : 0; }
    std::optional<int> value;
};

}  // namespace

TEST_F(OwnTransaction, ReadsANullableWrapperThatHasASize) {
    const idempotency::Row row = transaction.execute("SELECT 7, NULL")[0];
    EXPECT_EQ(row[0].as<Maybe>().value, 7);
    EXPECT_EQ(row[1].as<Maybe>().size(), 0U);
    static_assert(!idempotency::detail::NullableColumn<std::vector<int>>);
}

TEST_F(OwnTransaction, TakesValuesOfEveryType) {
    const auto rows = transaction.execute(
        "SELECT $1::bigint AS a, $2::float8 AS b, $3::boolean AS c, $4::text AS d, $5::integer AS e, $6::bytea AS f",
        {std::size_t{7}, 0.1, true, "text", std::optional<int>(), Parameter::binary(std::string_view("\0\1", 2))});
    const idempotency::Row row = rows[0];
    EXPECT_EQ(row["a"].as<std::uint64_t>(), 7U);
    EXPECT_EQ(row["b"].as<double>(), 0.1);
    EXPECT_TRUE(row["c"].as<bool>());
    EXPECT_EQ(row["d"].text(), "text");
    EXPECT_EQ(row["e"].as<std::optional<int>>(), std::nullopt);
    EXPECT_EQ(row["f"].text(), "\\x0001");
    EXPECT_EQ(sqlstate([&] { (void)row["e"].as<int>(); }), "22004");
    EXPECT_EQ(sqlstate([&] { (void)row["d"].as<int>(); }), "22P02");
    EXPECT_EQ(sqlstate([&] { (void)row["g"]; }), "42703");
}

TEST_F(OwnTransaction, ReadsABoolAsPostgreSQLDoes) {
    for (const char* text :
         {"t", "true", "TRUE", "yes", "y", "on", "1", "f", "false", "False", "no", "n", "off", "0"}) {
        const idempotency::Row row = transaction.execute("SELECT $1::text, $1::boolean::integer", {text})[0];
        EXPECT_EQ(row[0].as<bool>(), row[1].as<int>() == 1) << text;
    }
    EXPECT_FALSE(transaction.execute("SELECT false", {}, idempotency::Format::binary)[0][0].as<bool>());
}

TEST_F(OwnTransaction, ReadsNoOtherValueAsABool) {
    for (const char* text : {"", "2", "paid", "o"}) {
        EXPECT_EQ(sqlstate([&] { (void)transaction.execute("SELECT $1::text", {text})[0][0].as<bool>(); }), "22P02")
            << text;
    }
}

TEST_F(OwnTransaction, ReturnsABinaryResult) {
    const auto rows = transaction.execute(R"(SELECT '\x00ff'::bytea, true, 7)", {}, idempotency::Format::binary);
    EXPECT_EQ(rows[0][0].text(), std::string_view("\0\xFF", 2));
    EXPECT_TRUE(rows[0][1].as<bool>());
    EXPECT_EQ(sqlstate([&] { (void)rows[0][2].as<int>(); }), "22P02");
}

TEST_F(OwnTransaction, RefusesATextWithANulByte) {
    EXPECT_EQ(sqlstate([] { Parameter(std::string("admin@bank\0.example", 19)); }), "22021");
}

TEST_F(OwnTransaction, StaysOpenAndBelongsToTheApplication) {
    {
        Transaction another(connection.get());
        EXPECT_EQ(another.execute("INSERT INTO orders (principal_id, sku, quantity) SELECT id, 'A', 1 FROM principals")
                      .affected(),
                  0U);
    }
    EXPECT_EQ(PQtransactionStatus(connection.get()), PQTRANS_INTRANS);
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 1 / 0"); }), "22012");
    EXPECT_EQ(transaction.failure(), "22012");
}

TEST_F(OwnTransaction, ReportsAnErrorOfItsImplicitCommit) {
    transaction.execute("ROLLBACK");
    const std::string begin = "SELECT idempotency_begin($1, $2, 'orders.create', sha256('x'))";
    EXPECT_EQ(sqlstate([&] { transaction.execute(begin, {database.new_principal(), new_key()}); }), "IK002");
    EXPECT_EQ(transaction.execute("SELECT 1")[0][0].as<int>(), 1);
}

TEST_F(OwnTransaction, MayBeginWithASavepoint) {
    transaction.execute("ROLLBACK");
    Transaction another = Transaction::begin(connection.get());
    another.queue("SAVEPOINT one");
    EXPECT_EQ(another.execute_and_commit("SELECT 1", {})[0][0].as<int>(), 1);
    EXPECT_EQ(another.execute_and_commit("SELECT 2", {})[0][0].as<int>(), 2) << "after the end of the transaction";
}

TEST_F(OwnTransaction, SaysThatCopyNeedsLibpq) {
    EXPECT_THAT([&] { transaction.execute("COPY orders FROM STDIN"); },
                ::testing::ThrowsMessage<Error>(::testing::HasSubstr("COPY does not work here")));
}

TEST_F(OwnTransaction, ReportsTheErrorOfALongStatement) {
    std::string sql = "INSERT INTO notes (text, no_such_column) VALUES ($1, 0)";
    for (int row = 0; row < 20'000; ++row) {
        sql += ", ($1, " + std::to_string(row) + ")";
    }
    EXPECT_EQ(sqlstate([&] { transaction.execute(sql, {"x"}); }), "42703");
}

TEST_F(OwnTransaction, ReportsTheErrorOfAQueuedStatementInFrontOfANewOne) {
    transaction.queue("INSERT INTO principals (id) VALUES (NULL), ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa')");
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 'a text that is too long for the string itself' AS text"); }),
              "23502");
}

TEST_F(OwnTransaction, CommitsWhatTheApplicationDidByItself) {
    run("INSERT INTO principals (id) VALUES (gen_random_uuid())");
    transaction.commit();
    EXPECT_EQ(PQtransactionStatus(connection.get()), PQTRANS_IDLE);
    EXPECT_EQ(principals(), "1");
}

TEST_F(OwnTransaction, RunsAQueuedStatementAtTheLatestWhenItGoesOutOfScope) {
    { Transaction(connection.get()).queue(insert); }
    run("COMMIT");
    EXPECT_EQ(principals(), "1");
}

TEST_F(OwnTransaction, DoesNotRunAQueuedStatementAfterTheApplicationRolledBack) {
    {
        Transaction another(connection.get());
        another.queue(insert);
        run("ROLLBACK");
    }
    transaction.queue(insert);  // outside of any transaction: it runs by itself
    transaction.execute("SELECT 1");
    EXPECT_EQ(principals(), "1");
}

TEST_F(OwnTransaction, MayOutliveItsConnection) {
    PGconn* const short_lived = PQconnectdb(database.conninfo().c_str());
    Transaction another(short_lived);
    another.queue(insert);
    PQfinish(short_lived);
}

TEST_F(OwnTransaction, RefusesAStatementThatCannotBeSentAndStaysUsable) {
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 1", std::vector<Parameter>(65'536, Parameter(1))); }),
              "54023");
    EXPECT_EQ(sqlstate([&] { transaction.queue("SELECT 1", std::vector<Parameter>(65'536, Parameter(1))); }), "54023");
    EXPECT_EQ(sqlstate([&] { transaction.execute(std::string_view("SELECT 1\0 / 0", 12)); }), "22021");
    EXPECT_EQ(transaction.failure(), "");
    EXPECT_EQ(transaction.execute("SELECT 1")[0][0].as<int>(), 1);
}

TEST_F(OwnTransaction, CanBeRolledBackAfterCopy) {
    for (const std::string copy :
         {"COPY principals FROM STDIN", "COPY (SELECT generate_series(1, 100000)) TO STDOUT"}) {
        EXPECT_EQ(sqlstate([&] { transaction.execute(copy); }), "0A000");
        run("ROLLBACK");
        run("BEGIN");
        EXPECT_EQ(transaction.execute("SELECT 1")[0][0].as<int>(), 1);
    }
}

TEST_F(OwnTransaction, RunsAfterTheApplicationHasReadSingleRows) {
    for (const char* sql : {"SELECT 1", "SELECT WHERE false"}) {
        ASSERT_EQ(PQsendQuery(connection.get(), sql), 1);
        ASSERT_EQ(PQsetSingleRowMode(connection.get()), 1);
        while (Result(PQgetResult(connection.get()), PQclear)) {}
        EXPECT_EQ(transaction.execute("SELECT generate_series(1, 3)").size(), 3U);
    }
}

TEST_F(OwnTransaction, SaysThatTheApplicationsOwnStatementIsNotDone) {
    ASSERT_EQ(PQsendQuery(connection.get(), "SELECT 1"), 1);
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 2"); }), "55006");
    while (PGresult* const result = PQgetResult(connection.get())) {
        PQclear(result);
    }
    EXPECT_EQ(transaction.execute("SELECT 3")[0][0].as<int>(), 3);
}

TEST_F(OwnTransaction, FailsWithTheLastErrorThatNoSavepointCured) {
    transaction.execute("SAVEPOINT one");
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 1 / 0"); }), "22012");
    transaction.execute("ROLLBACK TO one");
    EXPECT_EQ(transaction.failure(), "");
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 'x'::integer"); }), "22P02");
    EXPECT_EQ(sqlstate([&] { transaction.execute("SELECT 1"); }), "25P02");
    EXPECT_EQ(transaction.failure(), "22P02");
    EXPECT_EQ(sqlstate([&] { transaction.commit(); }), "22P02");
}

TEST_F(OwnTransaction, KnowsAnErrorOfTheApplicationsOwnStatement) {
    PQclear(PQexec(connection.get(), "SELECT 1 / 0"));
    EXPECT_EQ(transaction.failure(), "22012");
}

TEST_F(OwnTransaction, HasRowsAndValuesThatOwnTheirResult) {
    const std::string sql = "SELECT 'a text that is too long for the string itself' AS text";
    const auto row = transaction.execute(sql)[0];
    const auto value = transaction.execute(sql)[0]["text"];
    EXPECT_EQ(row["text"].text(), "a text that is too long for the string itself");
    EXPECT_EQ(value.text(), "a text that is too long for the string itself");
}

TEST_F(OwnTransaction, NamesTheConstraintOfAnError) {
    const std::string twice = "INSERT INTO principals (id) VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa')";
    transaction.execute(twice);
    try {
        transaction.execute(twice);
        FAIL();
    } catch (const Error& error) {
        EXPECT_EQ(error.sqlstate(), Error::unique_violation);
        EXPECT_EQ(error.constraint(), "principals_pkey");
    }
}

TEST_F(OwnTransaction, ThatTheLibraryOpenedRunsNothingAfterItsEnd) {
    for (const std::string end : {"ROLLBACK", "COMMIT", " end", "rollback\nWORK"}) {
        run("ROLLBACK");
        Transaction ended = Transaction::begin(connection.get());
        ended.execute(end);
        EXPECT_EQ(sqlstate([&] { ended.execute(insert); }), "25P01") << end;
        EXPECT_EQ(ended.failure(), "25P01");
        Transaction queued = Transaction::begin(connection.get());
        queued.queue(end);
        queued.queue(insert);
        EXPECT_EQ(sqlstate([&] { queued.commit(); }), "25P01") << end;
    }
    EXPECT_EQ(principals(), "0");
}

TEST_F(OwnTransaction, ThatTheLibraryOpenedCanBeginAnew) {
    run("ROLLBACK");
    Transaction another = Transaction::begin(connection.get());
    another.execute("ROLLBACK");
    another.commit();  // of nothing
    another.execute("BEGIN ISOLATION LEVEL SERIALIZABLE");
    another.queue("SAVEPOINT one");
    another.queue(insert);
    another.queue("ROLLBACK TO one");
    another.execute(insert);
    another.commit();
    EXPECT_EQ(principals(), "1");
}
