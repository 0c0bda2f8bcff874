// The test of a handler that docs/stage.md shows.
#include <gmock/gmock.h>

#include <fstream>
#include <sstream>

#include "manual.hpp"
#include "test_database.hpp"

// The guide's reader defines it on the command line.
#define TEST_DATABASE my_shop::conninfo_of_new_database()

namespace my_shop {
std::string conninfo_of_new_database() {
    static const TestDatabase database;
    return database.conninfo();
}
}  // namespace my_shop

// handler_test.cpp
#include <gtest/gtest.h>

#include <idempotency/stage.hpp>
#include <random>

namespace my_shop {
using namespace idempotency;

http::Response add_note(const http::Request& request, Context& context) {
    context.transaction().execute("INSERT INTO notes VALUES ($1)", {request.body});
    return http::Response::json(201, "{}");
}

TEST(AddNote, StoresOneNoteForARequestAndItsRetry) {
    Pool pool(TEST_DATABASE, 1);  // one connection, which has the temporary table
    pool.run([](Transaction& tx) { tx.execute("CREATE TEMP TABLE notes (body text)"); });
    const Stage stage(pool, {.create_principals = true, .key_format = "text"});

    const Operation operation{.action = "notes.add", .keyed = true};
    const auto ann = [](const http::Request&) { return Actor::of("ann"); };
    http::Request request{"POST", "/notes", {}, "tea"};
    request.headers.set("Idempotency-Key", std::to_string(std::random_device()()));
    EXPECT_EQ(stage.handle(operation, ann, request, add_note).status, 201);
    EXPECT_EQ(stage.handle(operation, ann, request, add_note).status, 201);

    pool.run([](Transaction& tx) { EXPECT_EQ(tx.execute("TABLE notes").size(), 1U); });
}
}  // namespace my_shop

#undef TEST_DATABASE

namespace my_shop {

TEST(AddNote, IsTheTestThatTheGuideShows) {
    std::ostringstream source;
    source << std::ifstream(SOURCE_FOLDER "/tests/integration/handler_test.cpp").rdbuf();
    EXPECT_THAT(source.str(), testing::HasSubstr(read_manual("example handler-test")));
}

}  // namespace my_shop
