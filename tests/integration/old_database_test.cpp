// The library on a database that has the functions of version 1.0, or none.
// Run by tests/integration/run.sh.
#include "idempotency/keyed_request.hpp"
#include "stage_fixture.hpp"

namespace {

class OldDatabase : public StageTest {
protected:
    OldDatabase() { database.value("DROP EXTENSION pg_idempotency; CREATE EXTENSION pg_idempotency VERSION '1.0'"); }
};

}  // namespace

using EmptyDatabase = StageTest;

TEST_F(OldDatabase, NamesTheCommandBeforeTheHandlerRuns) {
    EXPECT_EQ(send(request(new_key()), creating()).status, 500);
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(logged("migrate up"), 1);
}

TEST_F(OldDatabase, ServesRequestsOnceItIsUpdated) {
    send(request(new_key()), creating());
    database.value("ALTER EXTENSION pg_idempotency UPDATE");
    const std::string key = new_key();
    const Response first = send(request(key), creating());
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, send(request(key), creating()));
}

TEST_F(OldDatabase, StoresJsonButNoOtherTextOfTheOlderFunctions) {
    const idempotency::Loan loan(pool);
    auto transaction = idempotency::Transaction::begin(loan.connection);
    const idempotency::KeyedRequest keyed{*actor.principal_id, new_key(), "orders.create", {}};
    ASSERT_EQ(begin_request(transaction, keyed), std::nullopt);
    Response text{200, {}, "OK"};
    text.headers.set("Content-Type", "text/plain");
    EXPECT_THROW(end_request(transaction, keyed, text), std::logic_error);
    Response document = Response::json(201, "{}");
    document.headers.set("Location", "/orders/1");
    EXPECT_TRUE(end_request(transaction, keyed, document));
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
