// How the library finds our functions, and what it says if they are missing or too old.
// Run by tests/integration/run.sh.
#include "idempotency/keyed_request.hpp"
#include "stage_fixture.hpp"

using EmptyDatabase = StageTest;
using OldDatabase = StageTest;
using OwnKeyedRequest = StageTest;

// The conformance program cannot reach begin_request.
TEST_F(OwnKeyedRequest, IsRefusedUntilTheDatabaseIsUpdated) {
    const auto begins_on = [this](const std::string& version) {
        database.value("CREATE OR REPLACE FUNCTION idempotency_version() RETURNS text RETURN '" + version + "'");
        const idempotency::Loan loan(pool);
        auto transaction = idempotency::Transaction::begin(loan.connection);
        return !begin_request(transaction, {*actor.principal_id, new_key(), "orders.create", {}});
    };
    EXPECT_THAT([&] { return begins_on("2.0"); },
                ::testing::ThrowsMessage<idempotency::Error>(::testing::HasSubstr("pg_idempotency setup")));
    EXPECT_TRUE(begins_on("2.1"));
}

TEST_F(OldDatabase, GetsTheCommandThatUpdatesItAlthoughItLacksAFunction) {
    database.value(
        "CREATE OR REPLACE FUNCTION idempotency_version() RETURNS text RETURN '2.0';"
        " ALTER FUNCTION idempotency_jsonb RENAME TO hidden");
    EXPECT_EQ(send(request(new_key()), creating()).status, 500);
    EXPECT_THAT(observer.events().back(), ::testing::HasSubstr("pg_idempotency setup"));
    EXPECT_EQ(logged("idempotency_jsonb"), 0);
}

TEST_F(EmptyDatabase, FindsTheFunctionsInASchemaOfTheirOwn) {
    EXPECT_EQ(send(request(new_key()), creating()).status, 201);
    database.value(
        "DROP EXTENSION pg_idempotency; CREATE SCHEMA \"Own\"; ALTER TABLE idempotency_keys SET SCHEMA \"Own\";"
        " CREATE EXTENSION pg_idempotency SCHEMA \"Own\"");
    EXPECT_EQ(send(request(new_key()), creating()).status, 201);
}

TEST_F(EmptyDatabase, NamesTheCommandBeforeTheHandlerRuns) {
    for (const char* removal : {"DROP TABLE idempotency_keys CASCADE", "DROP EXTENSION pg_idempotency"}) {
        database.value(removal);
        EXPECT_EQ(send(request(new_key()), creating()).status, 500);
        EXPECT_THAT(observer.events().back(), ::testing::HasSubstr("migrate up")) << removal;
    }
    EXPECT_EQ(runs, 0);
}
