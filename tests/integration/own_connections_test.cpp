// Applications that have connections of their own: they lend them to the stage, or write beside it.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <future>

#include "stage_fixture.hpp"

namespace {

/// The application lends the connection that its handlers use anyway.
class LentConnection : public StageTest, public idempotency::ConnectionSource {
protected:
    LentConnection() { use(*this); }

    PGconn* acquire() override { return connection.get(); }
    void release(PGconn*) noexcept override {}

    [[nodiscard]] Handler writing_with_libpq(int status) const {
        return [this, status](const Request&, Context& context) {
            PQclear(PQexec(connection.get(), "INSERT INTO effects VALUES ('order')"));
            return status == 201 ? created() : context.problem(status, "limit", "Above the limit.");
        };
    }

    /// Like libpqxx, this reads the result of COPY, but not the end of the results.
    void import_effect() const {
        PQclear(PQexec(connection.get(), "COPY effects FROM STDIN"));
        PQputCopyData(connection.get(), "imported\n", 9);
        PQputCopyEnd(connection.get(), nullptr);
        PQclear(PQgetResult(connection.get()));
    }

    std::unique_ptr<PGconn, decltype(&PQfinish)> connection{PQconnectdb(database.conninfo().c_str()), PQfinish};
};

}  // namespace

using OtherConnection = StageTest;
using Burst = StageTest;

TEST_F(LentConnection, UndoesAWriteWithLibpqAfterAnError) {
    for (const std::string& key : {new_key(), std::string()}) {
        EXPECT_EQ(send(request(key), writing_with_libpq(409)).status, 409);
    }
    EXPECT_EQ(effects(), 0);
}

TEST_F(LentConnection, CommitsAWriteWithLibpqWithoutAWarning) {
    EXPECT_EQ(send(request(new_key()), writing_with_libpq(201)).status, 201);
    EXPECT_EQ(effects(), 1);
    EXPECT_EQ(logged("warned"), 0);
}

TEST_F(LentConnection, WorksAfterACopyOfTheApplication) {
    for (const std::string& key : {new_key(), std::string()}) {
        import_effect();
        EXPECT_EQ(send(request(key), creating()).status, 201);
    }
    import_effect();
    run([](Transaction& transaction) { write(transaction, "job"); });
    EXPECT_EQ(notes(), "created,created,imported,imported,imported,job");
}

TEST_F(LentConnection, IsRolledBackAfterACopyOfAFailedHandler) {
    options.deadline = std::chrono::hours(1);
    use(*this);
    const Handler failing = [&](const Request&, Context&) -> Response {
        import_effect();
        throw std::runtime_error("a test");
    };
    EXPECT_EQ(send(request(""), failing).status, 500);
    EXPECT_EQ(send(request(new_key()), creating()).status, 201);
    EXPECT_EQ(notes(), "created");
}

TEST_F(OtherConnection, GetsOneWarningPerOperation) {
    operation.redirects = true;
    Response redirect{303, {}, ""};
    redirect.headers.set("Location", "/thanks");
    for (const Response& response : {created(), redirect}) {
        operation.action = std::to_string(response.status);
        for (int i = 0; i < 2; ++i) {
            send(request(new_key()), [&](const Request&, Context&) { return response; });
        }
        EXPECT_EQ(logged("warned " + operation.action + ": a keyed request succeeded, but its handler ran no"), 1);
    }
}

TEST_F(OtherConnection, WritesOnceIfTheStageLosesItsConnection) {
    int hooks = 0;
    const Handler handler = [&](const Request&, Context& context) {
        database.value("INSERT INTO effects VALUES ('order')");
        context.on_commit([&] { ++hooks; });
        if (++runs == 1) {
            database.value(
                "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
                " WHERE datname = current_database() AND state = 'idle in transaction'");
        }
        return created();
    };
    const std::string key = new_key();
    const Response first = send(request(key), handler);
    EXPECT_EQ(first.status, 201);
    EXPECT_EQ(logged("started"), 2);
    expect_same_response(first, send(request(key), handler));
    EXPECT_EQ(effects(), 1);
    EXPECT_EQ(hooks, 1);
}

TEST_F(Burst, OfRequestsWithJobsDoesNotStallTheDefaultPool) {
    idempotency::Pool usual(database.conninfo(), 16, {.acquire_timeout = std::chrono::seconds(30)});
    use(usual);
    const Handler handler = [&](const Request& made, Context& context) {
        context.on_commit([&] { usual.run([](Transaction& transaction) { write(transaction, "job"); }); });
        return creating()(made, context);
    };
    std::vector<std::future<Response>> responses;
    for (int i = 0; i < 80; ++i) {
        const std::string key = i % 2 == 0 ? new_key() : "";
        responses.push_back(std::async(std::launch::async, [&, key] { return send(request(key), handler); }));
    }
    for (auto& response : responses) {
        EXPECT_EQ(response.get().status, 201);
    }
    EXPECT_EQ(effects(), 160);
}
