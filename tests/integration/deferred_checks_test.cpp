// Deferred constraints in the inner transactions of a handler, with each installation.
// Run by tests/integration/run.sh.
#include <cstdlib>

#include "stage_fixture.hpp"

namespace {

class DeferredChecks : public StageTest {
protected:
    static constexpr const char* tables = R"(
        CREATE SCHEMA shop;
        CREATE TABLE shop.parents (n integer PRIMARY KEY);
        CREATE TABLE shop.lines (n integer CONSTRAINT fk_parent REFERENCES shop.parents DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE shop.notes (n integer CONSTRAINT fk_parent REFERENCES shop.parents);
        CREATE TABLE shop.seats (n integer CONSTRAINT one_each UNIQUE DEFERRABLE);
        GRANT USAGE ON SCHEMA shop TO PUBLIC;
        GRANT ALL ON ALL TABLES IN SCHEMA shop TO PUBLIC)";

    using Statements = std::vector<std::string>;
    const Statements orphan{"INSERT INTO shop.lines VALUES (9)"};
    const Statements duplicate{"INSERT INTO shop.seats VALUES (1), (1)", "DELETE FROM shop.seats"};
    const Statements line_before_parent{"INSERT INTO shop.lines VALUES (1)", "INSERT INTO shop.parents VALUES (1)",
                                        "DELETE FROM shop.lines", "DELETE FROM shop.parents"};

    /// Sends a request whose handler runs these inner transactions, and catches their errors.
    /// @return its status, and how each of them has ended
    std::string outcome(const std::string& key, const std::vector<Statements>& transactions) {
        std::string ends;
        const Response response = send(request(key), [&](const Request&, Context& context) {
            for (const Statements& statements : transactions) {
                ends += " " + end_of(context.transaction(), statements);
            }
            return created();
        });
        return std::to_string(response.status) + ends;
    }

    void expect_with_and_without_key(const std::string& expected, const std::vector<Statements>& transactions) {
        EXPECT_EQ(outcome("", transactions), expected) << "without a key";
        EXPECT_EQ(outcome(new_key(), transactions), expected) << "with a key";
    }

private:
    static std::string end_of(Transaction& outer, const Statements& statements) {
        try {
            Transaction inner = Transaction::begin(outer.native_handle());
            for (const std::string& sql : statements) {
                inner.execute(sql);
            }
            inner.commit();
            return "ok";
        } catch (const idempotency::Error& error) {
            return error.sqlstate();
        } catch (const std::logic_error& error) {
            return error.what();
        }
    }
};

class DeferredChecksOf : public DeferredChecks, public ::testing::WithParamInterface<std::string> {
protected:
    DeferredChecksOf() {
        if (GetParam() == "portable") {
            const std::string migrate = "'" SOURCE_FOLDER "/migrations/migrate' portable '" + database.conninfo() + "'";
            EXPECT_EQ(std::system((migrate + " >/dev/null").c_str()), 0);
        }
    }
};

}  // namespace

INSTANTIATE_TEST_SUITE_P(Installation, DeferredChecksOf, ::testing::Values("extension", "portable"),
                         [](const auto& test) { return test.param; });

TEST_P(DeferredChecksOf, LeaveEachConstraintInItsInitialMode) {
    expect_with_and_without_key("201 ok", {{"SELECT 1"}});
    database.value(tables);
    expect_with_and_without_key("201 ok ok 23503", {line_before_parent, line_before_parent, orphan});
    expect_with_and_without_key("201 ok 23505", {{"INSERT INTO shop.seats SELECT 2 WHERE false"}, duplicate});
    expect_with_and_without_key("201 ok 23505", {{"SET CONSTRAINTS ALL DEFERRED"}, duplicate});
    database.value("DROP TABLE shop.notes");  // no command can defer only one of two namesakes again
    expect_with_and_without_key("201 ok ok", {{"SET CONSTRAINTS shop.fk_parent IMMEDIATE"}, line_before_parent});
    expect_with_and_without_key(
        "201 23505", {{"CREATE TABLE made (n integer UNIQUE INITIALLY DEFERRED)", "INSERT INTO made VALUES (1), (1)"}});
}

TEST_P(DeferredChecksOf, WorkForARoleWithoutOurSchema) {
    database.value(std::string(tables) + "; REVOKE USAGE ON SCHEMA public FROM PUBLIC");
    expect_with_and_without_key("201 23503 ok", {{"SET LOCAL ROLE pg_monitor", orphan[0]}, line_before_parent});
}

TEST_F(DeferredChecks, AreFoundAgainAfterTheirSchemaWasClosed) {
    database.value(tables);
    const Statements as_monitor{"SET LOCAL ROLE pg_monitor"};
    EXPECT_EQ(outcome(new_key(), {as_monitor}), "201 ok");
    database.value("REVOKE USAGE ON SCHEMA public FROM PUBLIC");
    EXPECT_EQ(outcome(new_key(), {as_monitor}), "500 42501");
    EXPECT_EQ(outcome(new_key(), {as_monitor}), "201 ok");
}

TEST_F(DeferredChecks, NeedNoFunctionsWithoutAKeyAndADeferrableConstraint) {
    database.value("DROP EXTENSION pg_idempotency");
    EXPECT_EQ(outcome("", {{"SELECT 1"}}), "201 ok");
    database.value(tables);
    EXPECT_THAT(outcome("", {orphan}), ::testing::MatchesRegex("500 .*migrate up.*"));
}
