// The scanners for transaction control, against tests/vectors/sql_text.json.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <fstream>
#include <nlohmann/json.hpp>

#include "idempotency/detail/sql_text.hpp"
#include "src/sql_text/sql_text.hpp"

namespace {

nlohmann::json sql_texts() {
    return nlohmann::json::parse(std::ifstream(SOURCE_FOLDER "/tests/vectors/sql_text.json"))["texts"];
}

/// The stage looks at single statements, since the server takes no others in a pipeline.
nlohmann::json control_for_stage(std::string_view sql) {
    for (const std::string_view statement : idempotency::detail::statements_in(sql)) {
        if (idempotency::opens_transaction(statement)) {
            return "begin";
        }
        if (idempotency::ends_transaction(statement)) {
            return idempotency::commits_transaction(statement) ? "commit" : "rollback";
        }
    }
    return nullptr;
}

}  // namespace

TEST(SqlText, AnOrdinaryStatementNeedsNoGuard) {
    for (const char* sql : {"SELECT 1", " insert into a_b values (1)", "/* why */ WITH a AS (SELECT) TABLE a"}) {
        EXPECT_TRUE(idempotency::is_ordinary(sql)) << sql;
    }
    for (const char* sql :
         {"SELECT pg_try_advisory_lock(1)", "select PG_Advisory_Unlock_all()", "COMMIT", "SAVEPOINT a",
          "UPDATE a SET b = set_config('role', 'c', true)", "/* SELECT */ SET ROLE a", "RESET a"}) {
        EXPECT_FALSE(idempotency::is_ordinary(sql)) << sql;
    }
}

TEST(SqlText, TheStageKnowsTheControlOfEachVector) {
    ASSERT_FALSE(sql_texts().empty());
    for (const nlohmann::json& text : sql_texts()) {
        EXPECT_EQ(control_for_stage(text["sql"].get<std::string>()), text["control"]) << text["name"];
    }
}

TEST(SqlText, TheDriverForDrogonFindsTheControlOfEachVector) {
    for (const nlohmann::json& text : sql_texts()) {
        EXPECT_EQ(idempotency::detail::has_transaction_control(text["sql"].get<std::string>()),
                  !text["control"].is_null())
            << text["name"];
    }
}

TEST(SqlText, AStatementEndsAfterItsBodyAndItsParentheses) {
    for (const std::string statement :
         {"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END",
          "CREATE PROCEDURE p() BEGIN ATOMIC END", "CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2)",
          "SELECT begin atomic FROM t", "SELECT $1, $2"}) {
        const std::string sql = "; /* a */ " + statement + " -- b\n; COMMIT;";
        EXPECT_THAT(idempotency::detail::statements_in(sql), ::testing::ElementsAre(statement, "COMMIT"));
    }
}

TEST(SqlText, AQuoteOrCommentWithoutAnEndTakesTheRest) {
    for (const std::string start : {"'", "\"", "E'\\", "$a$", "/* /* */"}) {
        EXPECT_FALSE(idempotency::detail::has_transaction_control("SELECT " + start + "; COMMIT")) << start;
        EXPECT_EQ(idempotency::detail::statements_in("SELECT " + start).size(), 1) << start;
    }
}
