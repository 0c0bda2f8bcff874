// Responses with a one-time secret: no part of them reaches the database server.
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
