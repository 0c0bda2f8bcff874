// A request without a key borrows its connection at its first statement, so its handler can run a batch of requests.
#include <future>
#include <latch>

#include "stage_fixture.hpp"

namespace {

class Batches : public StageTest {
protected:
    Batches() { use(only_one); }

    /// Runs an item for each key, and returns their statuses. The item "bad" is refused.
    [[nodiscard]] Handler batch_of(const std::vector<std::string>& item_keys, std::latch* all_have_begun = nullptr) {
        return [=, this](const Request&, Context&) {
            if (all_have_begun != nullptr) {
                all_have_begun->arrive_and_wait();
            }
            json statuses = json::array();
            for (const std::string& key : item_keys) {
                statuses.push_back(send(request(key), key == bad_key ? responding(422) : creating()).status);
            }
            return Response::json(200, statuses.dump());
        };
    }

    static std::string tenant_in(Context& context) {
        return context.transaction().execute("SELECT current_setting('app.tenant', true)")[0][0].as<std::string>();
    }

    const std::string bad_key = new_key();
    idempotency::Pool only_one{database.conninfo(), 1, {.acquire_timeout = std::chrono::seconds(2)}};
};

TEST_F(Batches, RunOnOneConnectionAndCommitEachItemByItself) {
    const Handler batch = batch_of({new_key(), bad_key, new_key()});
    EXPECT_EQ(send(request(""), batch).body, "[201,422,201]");
    EXPECT_EQ(send(request(""), batch).body, "[201,422,201]");
    EXPECT_EQ(notes(), "created,created");
}

TEST_F(Batches, AsManyAsThePoolHasConnectionsAllSucceed) {
    constexpr int count = 8;
    idempotency::Pool eight(database.conninfo(), count);
    use(eight);
    std::latch all_have_begun(count);
    std::vector<std::future<Response>> responses;
    for (int batch = 0; batch < count; ++batch) {
        responses.push_back(std::async(
            std::launch::async,
            [&, handler = batch_of({new_key(), new_key()}, &all_have_begun)] { return send(request(""), handler); }));
    }
    for (std::future<Response>& response : responses) {
        EXPECT_EQ(response.get().body, "[201,201]");
    }
    EXPECT_EQ(effects(), 2 * count);
}

TEST_F(Batches, KeepTheirItemsIfTheirOwnLaterWriteIsRolledBack) {
    const Handler items = batch_of({new_key()});
    const Handler batch = [&](const Request& made, Context& context) {
        items(made, context);
        return responding(409)(made, context);
    };
    EXPECT_EQ(send(request(""), batch).status, 409);
    EXPECT_EQ(notes(), "created");
}

TEST_F(Batches, AtBeginRunsOnceBeforeTheFirstStatementAndNotWithoutOne) {
    int calls = 0;
    options.at_begin = [&](Transaction& transaction, const idempotency::Actor&) {
        ++calls;
        transaction.queue("SELECT set_config('app.tenant', 'acme', true)");
    };
    use(only_one);
    EXPECT_EQ(send(request(""), batch_of({})).status, 200);
    EXPECT_EQ(calls, 0);
    const Handler reading = [](const Request&, Context& context) {
        return Response::json(200, json(tenant_in(context) + tenant_in(context)).dump());
    };
    EXPECT_EQ(send(request(""), reading).body, R"("acmeacme")");
    EXPECT_EQ(calls, 1);
}

TEST_F(Batches, HandlerCannotGoOnAfterAtBeginHasFailed) {
    options.at_begin = [](Transaction&, const idempotency::Actor&) { throw std::runtime_error("no such tenant"); };
    use(only_one);
    const Handler stubborn = [](const Request&, Context& context) {
        for (int attempt = 0; attempt < 3; ++attempt) {
            EXPECT_THROW(write(context.transaction(), "without a tenant"), std::runtime_error);
            EXPECT_THROW(std::ignore = context.transaction().native_handle(), std::runtime_error);
        }
        return created();
    };
    EXPECT_EQ(send(request(""), stubborn).status, 500);
    EXPECT_EQ(effects(), 0);
}

TEST_F(Batches, MissingConnectionIsA503WhateverTheHandlerMakesOfIt) {
    idempotency::Pool busy(database.conninfo(), 1, {.acquire_timeout = std::chrono::milliseconds(500)});
    use(busy);
    std::optional<idempotency::Loan> loan;
    while (!loan) {
        try {
            loan.emplace(busy);
        } catch (const idempotency::Error&) {  // NOLINT(bugprone-empty-catch): the login goes on in its thread
        }
    }
    for (const int status : {200, 400, 0}) {
        const Handler catching = [&](const Request& made, Context& context) {
            try {
                return creating()(made, context);
            } catch (const idempotency::Error&) {
                return status != 0 ? Response::json(status, "{}") : throw std::runtime_error("an error of its own");
            }
        };
        EXPECT_EQ(send(request(""), catching).status, 503) << status;
    }
}

TEST_F(Batches, HookOfAHandlerWithoutStatementsWritesInAutocommitMode) {
    const Handler hooking = [](const Request&, Context& context) {
        context.on_commit([&transaction = context.transaction()] { write(transaction, "hook"); });
        return created();
    };
    EXPECT_EQ(send(request(""), hooking).status, 201);
    EXPECT_EQ(notes(), "hook");
}

}  // namespace
