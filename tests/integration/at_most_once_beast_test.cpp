// AtMostOnce around a handler for Boost.Beast.
// Run by tests/integration/run.sh.
#include "idempotency/adapters/at_most_once_beast.hpp"
#include "stage_fixture.hpp"

using AtMostOnceOnBeast = StageTest;

TEST_F(AtMostOnceOnBeast, SendsTheResponseOfItsHandlerAndAReplay) {
    namespace beast = boost::beast::http;
    const idempotency::AtMostOnce once(pool, {.observer = &observer});
    beast::request<beast::string_body> made(beast::verb::post, "/orders?now", 11, "sku=A");
    const auto send = [&] {
        return protect(once, {.action = "orders.create"}, actor, made, [this] {
            beast::response<beast::string_body> own(beast::status::created, 11, "order " + std::to_string(++runs));
            own.set("Shop", "north");
            own.keep_alive(false);
            own.prepare_payload();
            return own;
        });
    };
    EXPECT_EQ(send().count("Correlation-Id"), 0U);
    made.set("Idempotency-Key", new_key());
    for (const bool is_replay : {false, true}) {
        const auto response = send();
        EXPECT_EQ(response.result_int(), 201U);
        EXPECT_EQ(response.body(), "order 2");
        EXPECT_EQ(response["Shop"], "north");
        EXPECT_EQ(response.count("Content-Length"), 1U);
        EXPECT_EQ(response.count("Content-Type"), 0U);
        EXPECT_EQ(response.count("Idempotent-Replay") == 1, is_replay);
        EXPECT_EQ(response.keep_alive(), is_replay);
    }
}
