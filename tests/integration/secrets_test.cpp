// What never reaches the database server: a response with a one-time secret, a sealed one, and credentials in headers.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <cstdio>

#include "stage_fixture.hpp"

namespace {

/// Lends one connection, and records what libpq sends on it.
class Secrets : public StageTest, public idempotency::ConnectionSource {
protected:
    Secrets() {
        operation.redirects = true;
        PQtrace(connection_.get(), trace_.get());
        use(*this);
    }

    PGconn* acquire() override { return connection_.get(); }
    void release(PGconn*) noexcept override {}

    /// A handler that has the secret in its body and in a header.
    [[nodiscard]] static Handler revealing(int status) {
        return [status](const Request&, Context& context) {
            write(context.transaction(), "a visible note");
            context.mark_one_time_secret();
            Response response = Response::json(status, R"({"token":"s3cret"})");
            response.headers.set("Location", "/tokens/s3cret");
            return response;
        };
    }

    [[nodiscard]] std::string traffic() const {
        std::rewind(trace_.get());
        std::string text;
        for (int c = 0; (c = std::fgetc(trace_.get())) != EOF;) {
            text += static_cast<char>(c);
        }
        return text;
    }

private:
    struct Close {
        void operator()(std::FILE* file) const { std::fclose(file); }
    };

    std::unique_ptr<std::FILE, Close> trace_{std::tmpfile()};
    std::unique_ptr<PGconn, decltype(&PQfinish)> connection_{PQconnectdb(database.conninfo().c_str()), PQfinish};
};

}  // namespace

TEST_F(Secrets, OfARedirectThatIsRefusedDoNotReachTheServer) {
    EXPECT_EQ(send(request(new_key()), revealing(307)).status, 500);
    EXPECT_THAT(traffic(), ::testing::HasSubstr("idempotency_close"));
    EXPECT_EQ(traffic().find("s3cret"), std::string::npos);
}

TEST_F(Secrets, ReachTheClientAndNotTheServer) {
    for (const int status : {201, 303, 404, 409, 500}) {
        const Response response = send(request(new_key()), revealing(status));
        EXPECT_EQ(response.status, status);
        EXPECT_EQ(response.body, R"({"token":"s3cret"})");
        EXPECT_EQ(header(response, "Location"), "/tokens/s3cret");
    }
    EXPECT_THAT(traffic(), ::testing::HasSubstr("a visible note"));
    EXPECT_EQ(traffic().find("s3cret"), std::string::npos);
}

TEST_F(Secrets, InAuthorizationReachOnlyTheFirstResponseOfAPlainStage) {
    const Handler signing_in = [](const Request&, Context& context) {
        write(context.transaction(), "a visible note");
        Response response = Response::json(201, "{}");
        response.headers.set("authorization", "Bearer s3cret");
        return response;
    };
    const Request first = request(new_key());
    EXPECT_EQ(send(first, signing_in).headers.get("Authorization"), "Bearer s3cret");
    const Response replay = send(first, signing_in);
    EXPECT_EQ(header(replay, "Idempotent-Replay"), "true");
    EXPECT_FALSE(replay.headers.get("Authorization"));
    EXPECT_EQ(traffic().find("s3cret"), std::string::npos);
}

TEST_F(Secrets, InTheResponseOfAStatementAreSealed) {
    options.secret = std::string(32, 's');
    use(*this);
    operation.statement = R"(SELECT 201 AS status, ('{"z":1,"token":"' || reverse('terc3s') || '"}')::json AS body)";
    const Request first = request(new_key());
    EXPECT_EQ(send(first, {}).body, R"({"z":1,"token":"s3cret"})");
    const Response replay = send(first, {});
    EXPECT_EQ(header(replay, "Idempotent-Replay"), "true");
    EXPECT_EQ(replay.body, R"({"z":1,"token":"s3cret"})");
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys WHERE response_body ? 'base64'"), "1");
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys AS k WHERE k::text LIKE '%s3cret%'"), "0");
}

TEST_F(Secrets, ThatAPlainStageLacksRefuseTheRetryWithoutASecondRun) {
    options.secret = std::string(32, 's');
    use(*this);
    const Request first = request(new_key());
    ASSERT_EQ(send(first, creating()).status, 201);
    options.secret.clear();
    use(*this);
    const Response retry = send(first, creating());
    EXPECT_EQ(retry.status, 409);
    EXPECT_EQ(json::parse(retry.body)["reason"], "other_secret");
    EXPECT_EQ(database.value("SELECT count(*) FROM effects"), "1");
    EXPECT_THAT(observer.events(),
                ::testing::Contains(::testing::HasSubstr("lacks the secret with the label ff494b53")));
}
