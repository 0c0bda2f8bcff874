// A step refuses its request by throwing a Problem, and every retry gets that refusal.
#include "stage_fixture.hpp"

namespace {

using idempotency::Problem;

class StepRefusals : public StageTest, public testing::WithParamInterface<bool> {
protected:
    StepRefusals() {
        operation = {.action = "invoices.create", .in_steps = true};
        options.secret = GetParam() ? std::string(32, 's') : "";
        use(pool);
    }

    /// Its first step writes, and then calls `decide`. Its second step stands for the charge.
    [[nodiscard]] Handler invoicing(std::function<void(Transaction&)> decide) {
        return [this, decide = std::move(decide)](const Request&, Context& context) {
            context.step("reserve", [&](Transaction& transaction) {
                ++runs;
                write(transaction, "reserved");
                context.on_commit([this] { ++hooks; });
                decide(transaction);
                return "";
            });
            context.step("charge", [](Transaction& transaction) {
                write(transaction, "charged");
                return "";
            });
            return created();
        };
    }

    [[nodiscard]] Handler refusing(const Problem& problem) {
        return invoicing([problem](Transaction&) { throw Problem(problem); });
    }
    [[nodiscard]] Handler accepting() {
        return invoicing([](Transaction&) {});
    }
    [[nodiscard]] std::string unfinished() const {
        return database.value("SELECT count(*) FROM idempotency_unfinished_requests()");
    }

    const Request made = request(new_key());
    int hooks = 0;
};

INSTANTIATE_TEST_SUITE_P(PlainAndSealed, StepRefusals, testing::Bool());

TEST_P(StepRefusals, RollTheStepBackAndAreFinal) {
    for (const int status : {402, 404, 409}) {
        const Request another = request(new_key());
        const Response first = send(another, refusing({status, "wrong_state", "Complete it first."}));
        EXPECT_EQ(first.status, status);
        EXPECT_EQ(code(first), "wrong_state");
        expect_same_response(first, send(another, accepting()));
    }
    EXPECT_EQ(effects(), 0);
    EXPECT_EQ(hooks, 0);
    EXPECT_EQ(unfinished(), "0");
}

TEST_P(StepRefusals, ReachARetryWholeIfTheFirstAttemptHasDiedAfterTheStep) {
    Problem problem{422, "sold_out", "Zu spät.", {{"#/sku", "gone", "Choose another."}}, {{"sku", "A-1"}}};
    problem.json_members = {{"left", "[1.5, 2]"}};
    problem.type = "https://example.com/sold-out";
    problem.headers.set("Link", "</products>");
    problem.headers.set("Set-Cookie", "session=s3cret");
    const Handler dying = [&](const Request& sent, Context& context) {
        EXPECT_THROW(refusing(problem)(sent, context), Problem);
        return Response{500, {}, {}};
    };
    EXPECT_EQ(send(made, dying).status, 500);

    const Response retry = send(made, accepting());
    EXPECT_EQ(json::parse(retry.body), json::parse(problem.to_response(header(retry, "Correlation-Id")).body));
    EXPECT_EQ(header(retry, "Link"), "</products>");
    EXPECT_EQ(runs, 1);
    EXPECT_EQ(effects(), 0);
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys k WHERE k::text LIKE '%s3cret%'"), "0");
}

TEST_P(StepRefusals, CanBeCaughtForAFurtherStepAndKeepTheWorkOfOnRefusal) {
    const Handler refunding = [&](const Request& sent, Context& context) {
        context.on_refusal([](Transaction& transaction) { write(transaction, "audit"); });
        try {
            return refusing({409, "wrong_state", ""})(sent, context);
        } catch (const Problem&) {
            context.step("refund", [](Transaction& transaction) {
                write(transaction, "refunded");
                return "";
            });
            throw;
        }
    };
    const Response first = send(made, refunding);
    EXPECT_EQ(first.status, 409);
    expect_same_response(first, send(made, refunding));
    EXPECT_EQ(notes(), "audit,refunded");
}

TEST_P(StepRefusals, CanFollowAFailedStatement) {
    const Handler handler = invoicing([](Transaction& transaction) {
        EXPECT_THROW(transaction.execute("SELECT 1 / 0"), idempotency::Error);
        throw Problem{422, "invalid_amount", ""};
    });
    const Response first = send(made, handler);
    EXPECT_EQ(first.status, 422);
    expect_same_response(first, send(made, accepting()));
}

TEST_P(StepRefusals, AreNotStoredAfterATemporaryError) {
    const Handler handler = invoicing([](Transaction& transaction) {
        EXPECT_THROW(transaction.execute("DO $$ BEGIN RAISE query_canceled; END $$"), idempotency::Error);
        throw Problem{402, "no_account", ""};
    });
    EXPECT_EQ(send(made, handler).status, 503);
    EXPECT_EQ(send(made, accepting()).status, 201);
}

TEST_P(StepRefusals, ThatAreTemporaryLetTheRetryRun) {
    operation.temporary_statuses = {404};
    for (const Problem& problem : std::vector<Problem>{{408, "slow", ""},
                                                       {429, "busy", ""},
                                                       {503, "down", ""},
                                                       {404, "not_yet", ""},
                                                       {409, "request_in_progress", ""}}) {
        EXPECT_EQ(code(send(made, refusing(problem))), problem.code);
    }
    EXPECT_EQ(send(made, accepting()).status, 201);
    EXPECT_EQ(notes(), "charged,reserved");
}

TEST_P(StepRefusals, StillStopARetryAfterTheirBodyWasRemoved) {
    const Handler dying = [&](const Request& sent, Context& context) {
        EXPECT_THROW(refusing({409, "wrong_state", ""})(sent, context), Problem);
        return Response{500, {}, {}};
    };
    send(made, dying);
    database.value("SELECT idempotency_remove_secrets('invoices.create%')");
    EXPECT_EQ(send(made, accepting()).status, 409);
    EXPECT_EQ(effects(), 0);
}

// A library that knows no refusals, such as that of 2.0, goes on with the handler only after a step with status 200.
TEST_P(StepRefusals, AreStoredWithTheirStatus) {
    send(made, refusing({409, "wrong_state", ""}));
    EXPECT_EQ(database.value("SELECT abs(response_status) FROM idempotency_keys WHERE action LIKE '% reserve'"), "409");
}

}  // namespace
