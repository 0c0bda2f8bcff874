// handle_once on a Transaction. tests/docs/messages has its rules on a bare connection.
#include "idempotency/message.hpp"
#include "stage_fixture.hpp"

namespace {

class Webhooks : public StageTest {
protected:
    /// Queues its write, and responds with this status.
    [[nodiscard]] static Handler consuming(int status) {
        return [status](const Request& made, Context& context) {
            Transaction& transaction = context.transaction();
            const bool has_run = idempotency::handle_once(transaction, message_with(made.body), [&] {
                transaction.queue("INSERT INTO effects VALUES ('paid')");
            });
            return Response::json(status, json(has_run).dump());
        };
    }

    static idempotency::Message message_with(const std::string& payload) {
        return {.consumer = "billing", .id = "acme/evt_1", .ttl = std::chrono::days(30), .payload = payload};
    }
};

TEST_F(Webhooks, CommitWithTheTransactionOfTheirHandler) {
    EXPECT_EQ(send(request(""), consuming(500)).body, "true");
    EXPECT_EQ(send(request(""), consuming(200)).body, "true");
    EXPECT_EQ(send(request(""), consuming(200)).body, "false");
    EXPECT_EQ(send(request(new_key()), consuming(200)).body, "false");
    EXPECT_EQ(notes(), "paid");
}

TEST_F(Webhooks, CanBeHandledInAKeyedRequest) {
    const Request made = request(new_key());
    const Response first = send(made, consuming(200));
    EXPECT_EQ(first.body, "true");
    expect_same_response(first, send(made, consuming(200)));
    EXPECT_EQ(notes(), "paid");
}

TEST_F(Webhooks, ShareTheirKeysWithABareConnection) {
    pool.run([](Transaction& transaction) {
        EXPECT_TRUE(idempotency::handle_once(transaction.native_handle(), message_with("a"), [] {}));
    });
    pool.run([](Transaction& transaction) {
        EXPECT_FALSE(idempotency::handle_once(transaction, message_with("a"), [] {}));
        EXPECT_THROW(idempotency::handle_once(transaction, message_with("b"), [] {}), idempotency::DifferentPayload);
    });
}

}  // namespace
