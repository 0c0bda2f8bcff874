// A test of a handler, with GoogleTest. It sends its requests to Stage::handle, which needs no HTTP server. A test that
// called the handler directly would also see writes that the stage rolls back. The keys commit, so each run takes a new
// one. Link idempotency and gtest_main, and define TEST_DATABASE as a connection string, such as "dbname=shop".
#include <gtest/gtest.h>

#include <idempotency/stage.hpp>

namespace my_shop {
using namespace idempotency;

http::Response add_note(const http::Request& request, Context& context) {
    context.transaction().execute("INSERT INTO notes VALUES ($1)", {request.body});
    return http::Response::json(201, "{}");
}

TEST(AddNote, StoresOneNoteForARequestAndItsRetry) {
    Pool pool(TEST_DATABASE, 1);  // one connection, which has the temporary table
    pool.run([](Transaction& tx) { tx.execute("CREATE TEMP TABLE notes (body text)"); });
    const Stage stage(pool, {.create_principals = true});

    const Operation operation{.action = "notes.add", .keyed = true};
    const auto ann = [](const http::Request&) { return Actor::of("ann"); };
    http::Request request{"POST", "/notes", {}, "tea"};
    request.headers.set("Idempotency-Key", Uuid::v7().to_string());
    EXPECT_EQ(stage.handle(operation, ann, request, add_note).status, 201);
    EXPECT_EQ(stage.handle(operation, ann, request, add_note).status, 201);

    pool.run([](Transaction& tx) { EXPECT_EQ(tx.execute("TABLE notes").size(), 1U); });
}
}  // namespace my_shop
