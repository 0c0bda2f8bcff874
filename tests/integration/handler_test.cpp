// Handlers with a Context that is built by hand, beginning with the test that docs/stage.md shows.
#include <gmock/gmock.h>

#include <cstdlib>
#include <fstream>
#include <sstream>

#include "manual.hpp"

// The guide's reader defines it on the command line.
#define TEST_DATABASE server_conninfo()

namespace my_shop {
std::string server_conninfo() {
    const char* const conninfo = std::getenv("IDEMPOTENCY_TEST_CONNINFO");
    if (conninfo == nullptr) {
        throw std::runtime_error("run this test with tests/integration/run.sh");
    }
    return std::string(conninfo) + " dbname=postgres";
}
}  // namespace my_shop

// handler_test.cpp
#include <gtest/gtest.h>

#include <idempotency/stage.hpp>

namespace my_shop {
using namespace idempotency;

http::Response add_note(const http::Request& request, Context& context) {
    context.transaction().execute("INSERT INTO notes VALUES ($1)", {request.body});
    return http::Response::json(201, "{}");
}

TEST(AddNote, StoresTheBody) {
    Pool pool(TEST_DATABASE);
    const Loan loan(pool);
    Transaction tx = Transaction::begin(loan.connection);  // rolls back at the end
    tx.execute("CREATE TEMP TABLE notes (body text)");

    // The context keeps references, so these must be variables.
    const Operation operation{.action = "notes.add"};
    const Actor actor = Actor::of("ann");
    const std::string correlation_id = "test";
    const std::optional<std::string> key;
    Context context(tx, operation, actor, correlation_id, key, /*attempt=*/1);

    EXPECT_EQ(add_note({"POST", "/notes", {}, "tea"}, context).status, 201);
    EXPECT_EQ(tx.execute("TABLE notes")[0]["body"].as<std::string>(), "tea");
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
