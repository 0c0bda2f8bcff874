// Behind a real HTTP server: the orders server as a process that is killed.
// Run by tests/integration/run.sh.
#include <signal.h>

#include <filesystem>
#include <fstream>
#include <future>
#include <sstream>
#include <thread>

#include "idempotency/adapters/httplib.hpp"
#include "orders_client.hpp"
#include "orders_fixture.hpp"
#include "stage_fixture.hpp"

namespace {

/// The orders server on a database of its own.
struct OrdersServerOnDatabase {
    TestDatabase database;
    OrdersServer server{database.conninfo()};
};

class OrdersTest : public ::testing::Test, protected OrdersServerOnDatabase, protected OrdersClient {
protected:
    OrdersTest() : OrdersClient(server.url(), database.new_principal()) {}

    /// Waits until a request of a server sleeps in the database.
    void wait_until_asleep() const {
        database.wait_until(
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'");
    }
};

}  // namespace

using Tokens = OrdersTest;
using KilledProcess = OrdersTest;

TEST_F(Tokens, SecretIsInNoFileOfTheServer) {
    const std::string key = new_key();
    const json token = json::parse(post("/api/v1/tokens", headers(key), "")->body);
    EXPECT_EQ(database.value("SELECT resource_id FROM idempotency_keys"), token["id"].get<std::string>());
    EXPECT_EQ(json::parse(post("/api/v1/tokens", headers(key), "")->body)["hint"], "create a new one");
    const std::string kept = "kept-" + new_key();
    database.value("INSERT INTO notes (principal_id, text) SELECT '" + principal + "', '" + kept +
                   "' FROM generate_series(1, 20)");  // one alone may lie across two pages of the log
    database.value("CHECKPOINT");
    // Table files, write-ahead log and server log. What is stored is found there, so that the search is known to work.
    int files_with_kept = 0;
    for (const auto& entry :
         std::filesystem::recursive_directory_iterator(database.value("SELECT current_setting('data_directory')"))) {
        if (entry.is_regular_file()) {
            std::ostringstream file;
            file << std::ifstream(entry.path(), std::ios::binary).rdbuf();
            const std::string content = std::move(file).str();
            files_with_kept += content.find(kept) != std::string::npos ? 1 : 0;
            EXPECT_EQ(content.find(token["secret"].get<std::string>()), std::string::npos) << entry.path();
        }
    }
    EXPECT_GE(files_with_kept, 2);
}

TEST_F(KilledProcess, ApplicationInTheMiddleOfTheHandlerStartsAtOnceOnANewOne) {
    const std::string key = new_key();
    OrdersServer dying(database.conninfo());
    auto first = std::async(std::launch::async, [&] {
        httplib::Client to_dying(dying.url());
        to_dying.set_read_timeout(60, 0);
        return to_dying.Post("/api/v1/orders", headers(key, {{"Demo-Behaviour", "sleep=60000"}}), order(),
                             "application/json");
    });
    wait_until_asleep();
    dying.signal(SIGKILL);
    EXPECT_EQ(dying.wait(), 128 + SIGKILL);
    EXPECT_FALSE(first.get());
    const Result retry = create(key);
    ASSERT_TRUE(retry);
    EXPECT_EQ(retry->status, 201);
    EXPECT_FALSE(is_replay(retry));
    EXPECT_EQ(effects(), 1);
}
