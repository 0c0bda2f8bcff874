// Context::on_refusal: a write that stays although the handler's own writes are rolled back.
// Run by tests/integration/run.sh.
#include "proxy.hpp"
#include "stage_fixture.hpp"

class OnRefusal : public StageTest {
protected:
    using Work = std::function<void(Transaction&)>;

    static void audit(Transaction& transaction) { write(transaction, "audit"); }

    /// A handler that writes, registers `work`, and responds with `status`.
    [[nodiscard]] static Handler refusing(int status, Work work = audit) {
        return [status, work = std::move(work)](const Request&, Context& context) {
            write(context.transaction(), "transfer");
            context.on_refusal(work);
            return context.problem(status, "insufficient_funds", "A test.");
        };
    }
};

TEST_F(OnRefusal, CommitsOnceWithTheStoredError) {
    operation.final_statuses = {402};
    for (const int status : {402, 409, 422}) {
        database.value("TRUNCATE effects, idempotency_keys");
        const std::string key = new_key();
        const Response first = send(request(key), refusing(status));
        EXPECT_EQ(first.status, status);
        expect_same_response(first, send(request(key), refusing(status)));
        EXPECT_EQ(notes(), "audit");
    }
}

TEST_F(OnRefusal, IsInvisibleUntilTheErrorIsStored) {
    send(request(new_key()), refusing(422, [this](Transaction& transaction) {
             audit(transaction);
             EXPECT_EQ(keys() + effects(), 0);
         }));
    EXPECT_EQ(keys() + effects(), 2);
}

TEST_F(OnRefusal, CommitsAloneForEachErrorThatIsNotStored) {
    EXPECT_EQ(send(request(""), refusing(422)).status, 422);
    const std::string key = new_key();
    EXPECT_EQ(send(request(key), refusing(401)).status, 401);
    EXPECT_EQ(send(request(key), refusing(402)).status, 402);
    EXPECT_EQ(notes(), "audit,audit,audit");
    EXPECT_EQ(keys(), 0);
}

TEST_F(OnRefusal, IsTriedAgainAfterAConflict) {
    const auto conflicting = [](int times) -> Work {
        return [times, runs = std::make_shared<int>(0)](Transaction& transaction) {
            audit(transaction);
            if (++*runs <= times) {
                transaction.execute("DO 'BEGIN RAISE serialization_failure; END'");
            }
        };
    };
    EXPECT_EQ(send(request(""), refusing(422, conflicting(3))).status, 422);
    EXPECT_EQ(send(request(new_key()), refusing(401, conflicting(3))).status, 401);
    EXPECT_EQ(send(request(new_key()), refusing(422, conflicting(3))).status, 422);
    EXPECT_EQ(send(request(new_key()), refusing(401, conflicting(4))).status, 503);
    EXPECT_EQ(notes(), "audit,audit,audit");
}

TEST_F(OnRefusal, DoesNotRunAfterASuccessOrAFailure) {
    EXPECT_EQ(send(request(new_key()), refusing(201)).status, 201);
    EXPECT_EQ(send(request(new_key()), refusing(503)).status, 503);
    const Response thrown = send(request(new_key()), [](const Request&, Context& context) -> Response {
        context.on_refusal(audit);
        throw std::runtime_error("a test");
    });
    EXPECT_EQ(thrown.status, 500);
    EXPECT_EQ(notes(), "transfer");
}

TEST_F(OnRefusal, RunsAfterAStatementOfTheHandlerHasFailed) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        EXPECT_THROW(raise(context, "23514"), idempotency::Error);
        context.on_refusal(audit);
        return context.problem(422, "insufficient_funds", "A test.");
    });
    EXPECT_EQ(response.status, 422);
    EXPECT_EQ(notes(), "audit");
}

TEST_F(OnRefusal, ThatFailsStoresNothing) {
    const Work failures[] = {
        [](Transaction& transaction) { transaction.execute("SELECT 1 / 0"); },
        [](Transaction& transaction) { transaction.queue("SELECT 1 / 0"); },
        [](Transaction& transaction) { EXPECT_THROW(transaction.execute("SELECT 1 / 0"), idempotency::Error); },
        [](Transaction&) { throw std::runtime_error("a test"); },
    };
    for (const Work& fail : failures) {
        for (const int status : {402, 422}) {
            const auto work = [&](Transaction& transaction) {
                audit(transaction);
                fail(transaction);
            };
            EXPECT_EQ(send(request(new_key()), refusing(status, work)).status, 500);
        }
    }
    EXPECT_EQ(keys() + effects(), 0);
}

TEST_F(OnRefusal, CannotSeparateItsWriteFromTheKey) {
    for (const std::string end : {"ROLLBACK", "COMMIT"}) {
        const auto work = [&](Transaction& transaction) {
            audit(transaction);
            transaction.execute(end);
            audit(transaction);
        };
        EXPECT_EQ(send(request(new_key()), refusing(422, work)).status, 500);
        EXPECT_EQ(keys() + effects(), 0);
    }
}

TEST_F(OnRefusal, CommitsOnceWhereverTheConnectionIsCut) {
    Proxy proxy(database.conninfo());
    idempotency::Pool cut_off(proxy.conninfo(), 1);
    use(cut_off);
    ASSERT_EQ(send(request(new_key()), refusing(422)).status, 422);  // connects
    for (const Proxy::Direction direction : {Proxy::Direction::to_server, Proxy::Direction::to_client}) {
        bool cut = true;
        for (int message = 1; cut; ++message) {
            SCOPED_TRACE(message);
            proxy.cut_at(direction, message);
            ASSERT_EQ(send(request(new_key()), refusing(422)).status, 422);
            cut = proxy.cut();
            proxy.cut_at(direction, 0);
            ASSERT_EQ(effects(), keys());
        }
    }
    EXPECT_THAT(observer.events(), ::testing::Contains("in_doubt"));
}

TEST_F(OnRefusal, BelongsAfterAStepAndNotInsideOfIt) {
    operation.in_steps = true;
    const auto registering = [](bool in_step) {
        return [in_step](const Request&, Context& context) {
            context.step("reserve", [&](Transaction& transaction) {
                write(transaction, "reserved");
                if (in_step) {
                    context.on_refusal(audit);
                }
                return "";
            });
            context.on_refusal(audit);
            return context.problem(422, "card_declined", "A test.");
        };
    };
    const std::string key = new_key();
    EXPECT_EQ(send(request(key), registering(true)).status, 500);
    EXPECT_EQ(logged("Call it after the step"), 1);
    const Response first = send(request(key), registering(false));
    expect_same_response(first, send(request(key), registering(false)));
    EXPECT_EQ(notes(), "audit,reserved");
}
