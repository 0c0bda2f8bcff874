// The batch of the orders server, as an offline client sends its outbox.
#include <httplib.h>

#include "orders_fixture.hpp"
#include "stage_fixture.hpp"

namespace {

class OrdersBatch : public testing::Test {
protected:
    using json = nlohmann::json;

    json post(const json& items) {
        httplib::Client client(server.url());
        client.set_read_timeout(60, 0);
        const auto result =
            client.Post("/api/v1/batch", {{"Authorization", "Bearer " + principal}}, items.dump(), "application/json");
        return json::parse(result->body);
    }

    static json item(const char* method, const std::string& path, const json& body) {
        return {{"key", new_key()}, {"method", method}, {"path", "/api/v1" + path}, {"body", body}};
    }

    static std::vector<json> column(const json& results, const char* name) {
        std::vector<json> values;
        for (const json& result : results) {
            values.push_back(result.at(name));
        }
        return values;
    }

    TestDatabase database;
    OrdersServer server{database.conninfo()};
    const std::string principal = database.new_principal();
    const json order{{"sku", "A-1"}, {"quantity", 1}};
};

TEST_F(OrdersBatch, RunsEachItemOnceInWhicheverBatchItComes) {
    const json create = item("POST", "/orders", order);
    const std::string id = post(json::array({create})).at(0).at("body").at("id");
    json replace = item("PUT", "/orders/" + id, order);
    replace["if_match"] = R"("1")";
    const json outbox = json::array({create, item("POST", "/orders", {{"sku", "SOLD-OUT"}, {"quantity", 1}}), replace,
                                     item("POST", "/notes", {{"text", "has no key"}})});

    EXPECT_THAT(column(post(outbox), "status"), testing::ElementsAre(201, 409, 200, 404));
    EXPECT_THAT(column(post(outbox), "replay"), testing::ElementsAre(true, true, true, false));
    EXPECT_EQ(database.value("SELECT string_agg(version::text, ',') FROM orders"), "2");
}

TEST_F(OrdersBatch, RunsNothingIfAnItemIsMalformed) {
    EXPECT_EQ(post(json::array({item("POST", "/orders", order), 7})).at("status"), 400);
    EXPECT_EQ(database.value("SELECT count(*) FROM orders"), "0");
}

}  // namespace
