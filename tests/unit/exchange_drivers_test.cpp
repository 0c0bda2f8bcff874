// The promises of an exchange to the author of a driver.
#include <functional>

#include "exchange_fixture.hpp"
#include "idempotency/blocking.hpp"
#include "idempotency/own_commits.hpp"

namespace exchange_test {
namespace {

/// Reads no optional member of a Query, and plays the server too.
class PlainDriver final : public BlockingDriver {
public:
    explicit PlainDriver(Exchange& exchange) : exchange_(exchange) {}

    void begin() override { calls.emplace_back("begin"); }
    void end() noexcept override {}
    void command(Command) override {}
    void commit() override { calls.emplace_back("commit"); }

    Values query(Query query) override {
        const auto has = [&](const char* part) { return query.sql.contains(part); };
        if (has("pg_proc")) {
            return schema_row;
        }
        if (has("idempotency_setting")) {
            return settings_row();
        }
        const bool closes = has("idempotency_close");
        calls.emplace_back(closes ? "close" : "open");
        return {closes ? "commit" : "run", "201", std::nullopt, std::nullopt, "{}"};
    }

    Next handle(Handle) override {
        calls.emplace_back("handle");
        return exchange_.handled(response, exchange_.context());
    }

    http::Response response = http::Response::json(201, "{}");
    std::vector<std::string> calls;

private:
    Exchange& exchange_;
};

class DefaultDriver : public ExchangeTest {
protected:
    DefaultDriver() { service = Service({.observer = &log}); }

    std::vector<std::string> calls_for(http::Response response) {
        Exchange exchange(service, operation, request);
        PlainDriver driver(exchange);
        driver.response = std::move(response);
        EXPECT_EQ(run(exchange, exchange.start(user), driver).response.status, driver.response.status);
        return driver.calls;
    }
};

TEST_F(DefaultDriver, CommitsBeforeItSendsASuccess) {
    EXPECT_THAT(calls_for(http::Response::json(201, "{}")), ElementsAre("begin", "open", "handle", "close", "commit"));
}

TEST_F(DefaultDriver, CommitsBeforeItSendsAFinalError) {
    EXPECT_THAT(calls_for(Problem{422, "no", "No."}.to_response("c-1")),
                ElementsAre("begin", "open", "handle", "close", "commit"));
}

TEST_F(DefaultDriver, CommitsAnOperationThatIsOneStatement) {
    operation.statement = "INSERT INTO orders DEFAULT VALUES RETURNING 201 AS status, '{}' AS body";
    EXPECT_THAT(calls_for(http::Response::json(201, "{}")), ElementsAre("begin", "close", "commit"));
}

TEST_F(DefaultDriver, CommitsAStep) {
    operation.in_steps = true;
    Driven& step = step_of(running(), "reserve");
    step.claims();
    ASSERT_EQ(step.handles(200), "close");
    EXPECT_EQ(step.says("commit"), "commit");
}

TEST_F(DefaultDriver, HasATransactionWithoutAKey) {
    operation.keyed = false;
    EXPECT_THAT(calls_for(http::Response::json(201, "{}")), ElementsAre("begin", "handle", "commit"));
}

TEST_F(DefaultDriver, FinishesAReplayWithoutAContext) {
    Driven& retry = started();
    retry.begins();
    ASSERT_EQ(retry.says("send", 201), "respond 201");
    std::optional<BasicContext> context;
    EXPECT_NO_THROW(retry.exchange.finish(context));
}

class ExistingHandlers : public ExchangeTest {
protected:
    ExistingHandlers() {
        service = Service({.observer = &log, .existing_handlers = true, .secret = std::string(32, 's')});
        operation.atomic = true;
    }
};

TEST_F(ExistingHandlers, KeepTheirOwnCommitsByDefault) {
    EXPECT_FALSE(service.is_atomic({.action = "plain"}));
    EXPECT_TRUE(service.is_atomic({.action = "steps", .in_steps = true}));
    EXPECT_TRUE(Service().is_atomic({.action = "plain"}));
}

TEST_F(ExistingHandlers, ConflictEndsTheRequestOnceTheHandlerHasRun) {
    EXPECT_EQ(running().fails("40001"), "respond 503");
}

TEST_F(ExistingHandlers, ConflictBeforeTheHandlerGetsANewAttempt) { EXPECT_EQ(started().fails("40001"), "begin"); }

TEST_F(ExistingHandlers, HandlerThatWasNotStartedGetsANewAttempt) {
    Driven& one = running();
    one.exchange.note_handler_not_started();
    EXPECT_EQ(one.fails("55P03"), "begin");
}

class LeftAlone : public ExchangeTest {
protected:
    LeftAlone() {
        service = Service({.observer = &log, .transaction_without_key = false});
        operation.key_required = false;
    }

    Driven& without_key() {
        request.headers.remove("Idempotency-Key");
        return started();
    }

    int hooks_after(int status) {
        Driven& one = without_key();
        int hooks = 0;
        std::optional<BasicContext> context = one.exchange.context();
        context->on_commit([&hooks] { ++hooks; });
        (void)one.exchange.handled({status, {}, {}}, *context);
        one.exchange.finish(context);
        return hooks;
    }
};

TEST_F(LeftAlone, RequestWithoutAKeyHasNoTransaction) {
    EXPECT_FALSE(std::get<Handle>(without_key().next).in_transaction);
}

TEST_F(LeftAlone, AnonymousRequestHasNoTransaction) { EXPECT_EQ(another().start(Actor{}), "handle outside"); }

TEST_F(LeftAlone, RequestWithAKeyHasOne) { EXPECT_EQ(another().start(), "begin"); }

TEST_F(LeftAlone, ResponseStaysAsItIs) {
    Driven& one = without_key();
    ASSERT_EQ(one.handles({304, {}, "\xFF"}), "respond 304");
    EXPECT_EQ(one.response().body, "\xFF");
    EXPECT_EQ(one.response().headers.begin(), one.response().headers.end());
    EXPECT_THAT(log.warnings, ElementsAre());
}

TEST_F(LeftAlone, HooksRunUnlessTheResponseIsAnError) {
    EXPECT_EQ(hooks_after(201), 1);
    EXPECT_EQ(hooks_after(307), 1);
    EXPECT_EQ(hooks_after(400), 0);
}

TEST_F(LeftAlone, HandlerNeverRunsAgain) {
    Driven& one = without_key();
    ASSERT_EQ(one.fails("40001"), "respond 503");
    EXPECT_THAT(one.response().body, ::testing::Not(HasSubstr("Nothing was changed")));
}

/// Each test changes the value that it has moved, as the end of a temporary would.
using Temporaries = ExchangeTest;

TEST_F(Temporaries, ExchangeOwnsAnOperation) {
    Driven one(Exchange(service, std::move(operation), request));
    operation = {};
    EXPECT_EQ(one.exchange.context().operation().action, "orders.create");
}

TEST_F(Temporaries, ExchangeOwnsARequest) {
    Driven one(Exchange(service, operation, std::move(request)));
    request = {};
    one.start();
    one.begins();
    EXPECT_EQ(one.argument(0)["key"], "01890ebf-d400-7b7c-8f89-000000000001");
}

TEST_F(Temporaries, ExchangeOwnsBoth) {
    Driven one(Exchange(service, {.action = "orders.pay", .keyed = true}, std::move(request)));
    request = {};
    one.start();
    one.begins();
    EXPECT_EQ(one.argument(0)["action"], "orders.pay");
    EXPECT_EQ(one.argument(0)["key"], "01890ebf-d400-7b7c-8f89-000000000001");
}

TEST_F(Temporaries, ExchangeWithOwnCommitsOwnsARequest) {
    operation.key_required = false;
    own_commits::Exchange exchange(service, operation, std::move(request));
    request = {};
    EXPECT_TRUE(std::holds_alternative<Query>(exchange.start(user)));
}

TEST_F(Temporaries, ExchangeDoesNotCopyAnLvalue) { EXPECT_EQ(&another().exchange.context().operation(), &operation); }

}  // namespace
}  // namespace exchange_test
