// The protocol without I/O for a handler in steps.
#include "exchange_fixture.hpp"

namespace exchange_test {

class InSteps : public ExchangeTest {
protected:
    InSteps() { operation.in_steps = true; }

    void do_step(Driven& around, std::string_view name) {
        Driven& step = step_of(around, name);
        step.claims();
        step.handles(200);
        step.says("commit", 200);
        EXPECT_EQ(step.result(), "{}");
    }
};

TEST_F(InSteps, EachStepAndTheResponseHaveATransaction) {
    Driven& around = started();
    ASSERT_EQ(around.claims(), "handle outside");
    Driven& step = step_of(around, "reserve");
    step.begins();
    EXPECT_EQ(step.argument(0)["step"], "reserve");
    step.says("run");
    ASSERT_EQ(step.done(), "handle");
    ASSERT_EQ(step.handles(200), "close and commit");
    step.says("commit", 200, {}, "37");
    EXPECT_EQ(step.result(), "7");
    ASSERT_EQ(around.handles(redirect(303)), "begin");
    ASSERT_EQ(around.claims(), "close and commit");
    EXPECT_EQ(around.argument(1)["has_effect"], true);
    EXPECT_EQ(around.says("commit", 303), "respond 303");
    EXPECT_THAT(log.events, ElementsAre("started", "stored"));
}

TEST_F(InSteps, AStepThatIsDoneIsSkipped) {
    Driven& step = step_of(running(), "reserve");
    step.begins();
    step.says("skip", 200, {}, "37");
    EXPECT_EQ(step.result(), "7");
}

TEST_F(InSteps, TheHooksOfAStepRunWithItsLastAttempt) {
    Driven& around = running();
    std::vector<std::string> calls;
    around.context().on_commit([&] { calls.emplace_back("of the request"); });
    Driven& step = step_of(around, "reserve");
    step.claims();
    around.context().on_commit([&] { calls.emplace_back("rolled back"); });
    step.fails("40001");
    step.claims();
    around.context().on_commit([&] { calls.emplace_back("committed"); });
    step.handles(200);
    step.says("commit", 200);
    step.exchange.finish(around.context());
    EXPECT_THAT(calls, ElementsAre("committed"));
    EXPECT_EQ(around.context().calls().size(), 1U);
}

TEST_F(InSteps, AHandlerCanGoOnAfterAnExceptionOfItsStep) {
    Driven& around = running();
    Driven& step = step_of(around, "reserve");
    step.claims();
    step.throws(std::range_error("sold out"));
    EXPECT_THROW(step.result(), std::range_error);
    do_step(around, "reserve");
    EXPECT_EQ(around.handles(409), "begin");
}

TEST_F(InSteps, ARefusalIsTheResponseAndStopsFurtherSteps) {
    Driven& around = running();
    Driven& step = step_of(around, "reserve");
    step.claims();
    step.handles(200);
    ASSERT_EQ(step.fails("IK002"), "begin");
    step.claims();
    ASSERT_EQ(step.handles(200), "close");
    step.says("send", 422);
    EXPECT_ANY_THROW(step.result());
    EXPECT_ANY_THROW(step_of(around, "refund"));
    EXPECT_EQ(around.handles(201), "respond 422");
    EXPECT_THAT(log.events, Contains("refused"));
}

class InStepsOfAnExistingHandler : public InSteps {
protected:
    /// Runs a step whose COMMIT is refused, and answers the second idempotency_close with this row.
    /// @return the end of the whole request
    std::string after_refused_commit(const std::string& next_step, std::optional<int> status) {
        const std::string secret(32, 's');
        service = Service({.observer = &log, .commits_with_query = true, .existing_handlers = true, .secret = secret});
        Driven& around = running();
        Driven& step = step_of(around, "reserve");
        step.claims();
        EXPECT_EQ(step.handles(200), "close and commit");
        EXPECT_EQ(step.fails("IK002"), "begin");
        EXPECT_EQ(step.claims(), "close");
        EXPECT_THAT(step.says(next_step, status), ::testing::StartsWith("respond"));
        EXPECT_ANY_THROW(step.result());
        return around.handles(201);
    }
};

TEST_F(InStepsOfAnExistingHandler, ARefusalIsHeardWithoutASecondRun) {
    EXPECT_EQ(after_refused_commit("send", 422), "respond 422");
}

TEST_F(InStepsOfAnExistingHandler, AResultWhoseWritesAreGoneNeverCommits) {
    EXPECT_EQ(after_refused_commit("commit", 200), "respond 503");
}

TEST_F(InSteps, ABusyServerEndsTheRequestAndDoesNotRunTheHandlerAgain) {
    Driven& around = running();
    Driven& step = step_of(around, "reserve");
    while (step.fails("55P03") == "begin") {}
    EXPECT_THROW(step.result(), Error);
    EXPECT_EQ(around.throws(std::runtime_error("something else")), "respond 503");
}

TEST_F(InSteps, ANameThatComesTwiceIsA500) {
    Driven& around = running();
    do_step(around, "book");
    EXPECT_THROW(step_of(around, "book"), std::logic_error);
    EXPECT_EQ(around.handles(201), "respond 500");
}

TEST_F(InSteps, ANewAttemptOfAStepCanCallItsInnerStepsAgain) {
    Driven& around = running();
    Driven& outer = step_of(around, "outer");
    outer.claims();
    do_step(around, "inner");
    outer.fails("40001");
    outer.claims();
    EXPECT_NO_THROW(do_step(around, "inner"));
}

TEST_F(InSteps, NeedAPrincipal) { EXPECT_EQ(another().start(Actor{}), "respond 500"); }

}  // namespace exchange_test
