// Context::on_commit: hooks run once, after the commit, and without the connection of the request.
// Run by tests/integration/run.sh.
#include "stage_fixture.hpp"

namespace {

/// On a pool with one connection, so that a hook gets none while the request has it.
class Hooks : public StageTest {
protected:
    Hooks() { use(only_one); }

    /// A handler that writes an order, adds hooks and succeeds.
    [[nodiscard]] static Handler ordering(std::function<void(Context&)> add_hooks) {
        return [add_hooks = std::move(add_hooks)](const Request&, Context& context) {
            write(context.transaction(), "order");
            add_hooks(context);
            return created();
        };
    }

    /// A step that adds a hook, which counts, and then does more.
    [[nodiscard]] Context::Step mailing(Context& context, std::function<void(Transaction&)> more) {
        return [this, &context, more = std::move(more)](Transaction& transaction) {
            context.on_commit([this] { ++calls; });
            more(transaction);
            return "";
        };
    }

    idempotency::Pool only_one{database.conninfo(), 1};
    int calls = 0;
};

}  // namespace

TEST_F(Hooks, CanUseThePool) {
    const auto job = [&] { only_one.run([](Transaction& transaction) { write(transaction, "job"); }); };
    for (const std::string& key : {new_key(), std::string()}) {
        send(request(key), ordering([&](Context& context) { context.on_commit(job); }));
    }
    EXPECT_EQ(notes(), "job,job,order,order");
}

TEST_F(Hooks, CanUseTheTransactionOfTheirHandler) {
    send(request(new_key()), ordering([&](Context& context) {
             context.on_commit([&transaction = context.transaction()] { write(transaction, "first"); });
             context.on_commit([&] { only_one.run([](Transaction& transaction) { write(transaction, "second"); }); });
         }));
    EXPECT_EQ(notes(), "first,order,second");
}

TEST_F(Hooks, CanAddAHook) {
    std::string order;
    send(request(new_key()), ordering([&](Context& context) {
             context.on_commit([&] {
                 context.on_commit([&] { order += "c"; });
                 order += "a";
             });
             context.on_commit([&] { order += "b"; });
         }));
    EXPECT_EQ(order, "abc");
}

TEST_F(Hooks, ThatThrowAreLoggedAndChangeNothing) {
    const Response response = send(request(new_key()), ordering([&](Context& context) {
                                       context.on_commit([] { throw idempotency::Error("08007", "another database"); });
                                       context.on_commit([&] { ++calls; });
                                   }));
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(calls, 1);
    EXPECT_THAT(observer.events(),
                ::testing::ElementsAre("started", "stored 201", ::testing::StartsWith("failed on_commit: 08007")));
}

TEST_F(Hooks, OfAnInnerTransactionRunOnlyIfItCommits) {
    std::string order;
    send(request(new_key()), ordering([&](Context& context) {
             const auto begin = [&] { return Transaction::begin(context.transaction().native_handle()); };
             const auto add = [&](char name) { context.on_commit([&order, name] { order += name; }); };
             add('a');
             {
                 const Transaction dropped = begin();
                 add('x');
                 Transaction inside = begin();
                 add('y');
                 inside.commit();
             }
             Transaction kept = begin();
             add('b');
             kept.commit();
         }));
    EXPECT_EQ(order, "ab");
}

TEST_F(Hooks, OfAStepRunOnceAfterAConflict) {
    operation.in_steps = true;
    send(request(new_key()), [&](const Request&, Context& context) {
        context.step("mail", mailing(context, [&](Transaction& transaction) {
                         if (++runs < 3) {
                             transaction.execute("DO $$ BEGIN RAISE SQLSTATE '40001'; END $$");
                         }
                     }));
        return created();
    });
    EXPECT_EQ(runs, 3);
    EXPECT_EQ(calls, 1);
}

TEST_F(Hooks, OfAStepThatWasRolledBackDoNotRun) {
    operation.in_steps = true;
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        const auto failing = mailing(context, [](Transaction& transaction) { transaction.execute("SELECT 1 / 0"); });
        EXPECT_THROW(context.step("mail", failing), idempotency::Error);
        return created();
    });
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(calls, 0);
}
