// An event has the ids by which a log or a trace finds its request.
#include <format>

#include "stage_fixture.hpp"

namespace {

class EventIds : public StageTest, public idempotency::Observer {
protected:
    EventIds() {
        options.observer = this;
        use(pool);
    }

    void observe(const idempotency::Event& event) override {
        const std::string principal = event.principal_id.transform(&idempotency::Uuid::to_string).value_or("nobody");
        requests.push_back(std::format("{} {} {}", principal, event.key, event.correlation_id));
    }

    void send_as(const std::string& correlation_id, const std::string& key, const Handler& handler) {
        Request made = request(key);
        made.headers.set("Correlation-Id", correlation_id);
        send(made, handler);
    }

    std::vector<std::string> requests;
};

TEST_F(EventIds, NameThePrincipalTheKeyAndTheCorrelationId) {
    const std::string key = idempotency::Uuid::v7().to_string();
    const std::string ids = actor.principal_id.value().to_string() + ' ' + key;
    send_as("first", key, creating());
    send_as("retry", key, creating());
    EXPECT_THAT(requests, testing::ElementsAre(ids + " first", ids + " first", ids + " retry"));
    EXPECT_EQ(effects(), 1);
}

TEST_F(EventIds, OfAnAnonymousRequestHaveOnlyItsCorrelationId) {
    actor = {};
    send_as("only", "", [](const Request&, Context&) -> Response { throw std::runtime_error("a fault"); });
    EXPECT_THAT(requests, testing::ElementsAre("nobody  only"));
}

}  // namespace
