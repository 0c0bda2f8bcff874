// The library on a database that has the functions of version 1.0, or none.
// Run by tests/integration/run.sh.
#include "stage_fixture.hpp"

namespace {

class OldDatabase : public StageTest {
protected:
    OldDatabase() { database.value("DROP EXTENSION pg_idempotency; CREATE EXTENSION pg_idempotency VERSION '1.0'"); }

    [[nodiscard]] Handler with_location() {
        return [this](const Request& made, Context& context) {
            Response response = creating()(made, context);
            response.headers.set("Location", "/orders/1");
            return response;
        };
    }
};

}  // namespace

using EmptyDatabase = StageTest;

TEST_F(OldDatabase, ServesAHandlerWithHeadersAsItsVersionDid) {
    const std::string key = new_key();
    const Response first = send(request(key), with_location());
    EXPECT_EQ(first.status, 201);
    EXPECT_EQ(header(first, "Location"), "/orders/1");
    EXPECT_EQ(send(request(key), with_location()).body, first.body);
    EXPECT_EQ(effects(), 1);
    EXPECT_EQ(logged("migrate up"), 1);
}

TEST_F(OldDatabase, StoresHeadersOnceItIsUpdated) {
    send(request(new_key()), with_location());
    database.value("ALTER EXTENSION pg_idempotency UPDATE");
    const std::string key = new_key();
    const Response first = send(request(key), with_location());
    expect_same_response(first, send(request(key), with_location()));
}

TEST_F(OldDatabase, NamesTheCommandBeforeAHandlerWithRedirectsRuns) {
    operation.redirects = true;
    EXPECT_EQ(send(request(new_key()), creating()).status, 500);
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(logged("migrate up"), 1);
}

TEST_F(OldDatabase, NamesTheCommandAndCommitsNothingForABodyThatIsNotJson) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        write(context.transaction(), "order");
        Response text{200, {}, "OK"};
        text.headers.set("Content-Type", "text/plain");
        return text;
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_EQ(effects(), 0);
    EXPECT_THAT(observer.events().back(), ::testing::HasSubstr("migrate up"));
}

TEST_F(EmptyDatabase, NamesTheCommandBeforeTheHandlerRuns) {
    for (const char* removal : {"DROP TABLE idempotency_keys CASCADE", "DROP EXTENSION pg_idempotency"}) {
        database.value(removal);
        EXPECT_EQ(send(request(new_key()), creating()).status, 500);
        EXPECT_THAT(observer.events().back(), ::testing::HasSubstr("migrate up")) << removal;
    }
    EXPECT_EQ(runs, 0);
}
