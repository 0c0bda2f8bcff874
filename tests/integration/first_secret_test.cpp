// A running service gets its first secret in two deployments, during each of which two kinds of process share the keys.
#include "stage_fixture.hpp"

namespace {

const std::string the_first_secret(32, 's');

class FirstSecret : public StageTest {
protected:
    Response send_to(const std::string& secret, const Request& made, const Handler& handler) {
        options.secret = secret;
        use(pool);
        return send(made, handler);
    }

    /// Runs this many of its three steps, and fails unless it has run them all.
    static Handler stepping(int count) {
        return [count](const Request&, Context& context) {
            std::string results;
            for (int step = 1; step <= count; ++step) {
                results += context.step(std::to_string(step), [&](Transaction& transaction) {
                    write(transaction, "step");
                    return std::to_string(step);
                });
            }
            return Response::json(count == 3 ? 201 : 500, results);
        };
    }

    const std::string reading = "plain," + the_first_secret;
    /// The process of the first request, and that of its retry.
    const std::vector<std::pair<std::string, std::string>> neighbours{
        {"", reading}, {reading, ""}, {reading, reading}, {reading, the_first_secret}, {the_first_secret, reading}};
    /// Plain and sealed rows differ in how they hash a wide number.
    const std::vector<std::string> bodies{R"({"payee":1})", R"({"payee":1790000000000000000})",
                                          R"({"payee":1790000000000000001})"};
};

TEST_F(FirstSecret, EachRetryIsAReplayAndAnotherRequestIsRefused) {
    for (const auto& [first, second] : neighbours) {
        for (const std::string& body : bodies) {
            SCOPED_TRACE(testing::Message() << first << " then " << second << " with " << body);
            const std::string key = new_key();
            const Response response = send_to(first, request(key, body), creating());
            EXPECT_EQ(response.status, 201);
            expect_same_response(response, send_to(second, request(key, body), creating()));
            EXPECT_EQ(send_to(second, request(key, R"({"payee":1790000000000000002})"), creating()).status, 422);
        }
    }
}

TEST_F(FirstSecret, ProcessesTakeTurnsAtTheStepsOfARequest) {
    operation.in_steps = true;
    int requests = 0;
    for (const auto& [first, second] : neighbours) {
        for (const std::string& body : bodies) {
            SCOPED_TRACE(testing::Message() << first << " then " << second << " with " << body);
            const Request made = request(new_key(), body);
            EXPECT_EQ(send_to(first, made, stepping(1)).body, "1");
            EXPECT_EQ(send_to(second, made, stepping(2)).body, "12");
            const Response response = send_to(++requests % 2 == 0 ? first : second, made, stepping(3));
            EXPECT_EQ(response.body, "123");
            expect_same_response(response, send_to(first, made, stepping(3)));
            expect_same_response(response, send_to(second, made, stepping(3)));
        }
    }
    EXPECT_EQ(effects(), 3 * requests);
}

TEST_F(FirstSecret, StatementReplaysToo) {
    operation.statement = "INSERT INTO effects VALUES ('one') RETURNING 201 AS status, to_json(random()) AS body";
    for (const auto& [first, second] : neighbours) {
        const Request made = request(new_key());
        const Response response = send_to(first, made, {});
        EXPECT_EQ(response.status, 201) << response.body;
        expect_same_response(response, send_to(second, made, {}));
    }
}

TEST_F(FirstSecret, OnlyTheFirstEntryDecidesWhatIsWritten) {
    const auto readable = [&](const std::string& secret) {
        database.value("TRUNCATE idempotency_keys");
        send_to(secret, request(new_key()), creating());
        return database.value("SELECT count(*) FROM idempotency_keys WHERE response_body ? 'zeta'") == "1";
    };
    EXPECT_TRUE(readable(" plain , " + the_first_secret));
    EXPECT_FALSE(readable(the_first_secret + ",plain"));
    EXPECT_FALSE(readable("," + the_first_secret));
}

TEST_F(FirstSecret, ExistingHandlersCannotWritePlainRows) {
    EXPECT_THROW(idempotency::protocol::Service({.existing_handlers = true, .secret = reading}),
                 idempotency::ProgramError);
}

}  // namespace
