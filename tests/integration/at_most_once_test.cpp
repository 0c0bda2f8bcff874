// What the conformance program cannot show of AtMostOnce: faults in its own statements, its rules and its adapters.
// Run by tests/integration/run.sh.
#include <atomic>
#include <thread>

#include "idempotency/adapters/at_most_once_httplib.hpp"
#include "proxy.hpp"
#include "stage_fixture.hpp"

namespace {

class AtMostOnceTest : public StageTest {
protected:
    using AtMostOnce = idempotency::AtMostOnce;
    using Error = idempotency::Error;

    AtMostOnceTest() { operation = {.action = "orders.create"}; }

    std::string run_statement(const std::string& sql, const std::string& parameter) {
        before(sql);
        const idempotency::Loan loan(pool);
        auto result = Transaction(loan.connection).execute(sql, {parameter})[0][0].as<std::string>();
        after(sql);
        return result;
    }

    Response order(const Request& made, const AtMostOnce& on) {
        return on.handle(operation, actor, made, [this] { return ++runs, created(); });
    }
    Response order(const Request& made) { return order(made, *once); }

    static bool calls(const std::string& sql, const std::string& function) {
        return sql.contains("idempotency_" + function + '(');
    }

    const std::string key = new_key();
    std::function<void(const std::string& sql)> before = [](const std::string&) {};
    std::function<void(const std::string& sql)> after = before;
    std::optional<AtMostOnce> once{std::in_place, std::bind_front(&AtMostOnceTest::run_statement, this),
                                   idempotency::AtMostOnceOptions{.observer = &observer}};
};

/// The first request after an outage claims and marks its key in separate statements.
class AfterAnOutage : public AtMostOnceTest {
protected:
    AfterAnOutage() {
        order(request(new_key()));  // it finds the schema
        runs = 0;
        before = [this, request_thread = std::this_thread::get_id()](const std::string&) {
            if (std::this_thread::get_id() != request_thread) {
                has_ended_.wait(false);  // the background thread would tell the service that the outage is over
            } else if (is_down_) {
                throw std::runtime_error("no connection");
            }
        };
        order(request(new_key()));
        is_down_ = false;
    }

    ~AfterAnOutage() override {
        has_ended_ = true;
        has_ended_.notify_all();
        once.reset();
    }

private:
    bool is_down_ = true;
    std::atomic<bool> has_ended_ = false;
};

}  // namespace

TEST_F(AtMostOnceTest, OneLostReplyToEachStatementDoesNoHarm) {
    bool loses = false;
    after = [&](const std::string&) {
        if ((loses = !loses)) {
            throw std::runtime_error("lost");
        }
    };
    const Response first = order(request(key));
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, order(request(key)));
    EXPECT_EQ(runs, 1);
}

TEST_F(AtMostOnceTest, RequestNeedsTwoStatements) {
    order(request(new_key()));
    int statements = 0;
    before = [&](const std::string&) { ++statements; };
    EXPECT_EQ(order(request(key)).status, 201);
    EXPECT_EQ(statements, 2);
}

TEST_F(AtMostOnceTest, KeyIsFreedIfNoReplyToItsClaimArrives) {
    after = [request_thread = std::this_thread::get_id()](const std::string& sql) {
        if (calls(sql, "open") && std::this_thread::get_id() == request_thread) {
            throw std::runtime_error("lost");
        }
    };
    EXPECT_EQ(order(request(key)).status, 503);
    once.reset();
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(order(request(key), AtMostOnce(pool)).status, 201);
}

TEST_F(AtMostOnceTest, OutageLeavesNoThreadBehindForEachRequest) {
    order(request(new_key()));
    const std::thread::id request_thread = std::this_thread::get_id();
    std::atomic<bool> is_down = true;
    std::atomic<int> closes = 0;
    before = [&](const std::string& sql) {
        if (std::this_thread::get_id() == request_thread) {
            throw std::runtime_error("no connection");
        }
        is_down.wait(true);
        closes += calls(sql, "close") ? 1 : 0;
    };
    for (int count = 0; count < 5; ++count) {
        EXPECT_EQ(order(request(new_key())).status, 503);
    }
    is_down = false;
    is_down.notify_all();
    once.reset();
    EXPECT_EQ(closes, 1);
}

TEST_F(AtMostOnceTest, ThrownResponseIsTreatedLikeAReturnedOne) {
    const AtMostOnce for_throwers(pool, {.observer = &observer}, [](const std::exception_ptr& exception) {
        try {
            std::rethrow_exception(exception);
        } catch (int status) {
            return Response::json(status, R"({"thrown": true})");
        }
    });
    const auto throwing = [&](const std::string& its_key, auto thrown) {
        return for_throwers.handle(operation, actor, request(its_key), [&]() -> Response { throw thrown; });
    };
    const Response refused = throwing(key, 400);
    EXPECT_EQ(refused.status, 400);
    expect_same_response(refused, order(request(key)));

    const std::string limited = new_key();
    EXPECT_EQ(throwing(limited, 429).status, 429);
    EXPECT_EQ(order(request(limited)).status, 201);

    const std::string failed = new_key();
    EXPECT_THROW((void)throwing(failed, std::out_of_range("a test")), std::out_of_range);
    EXPECT_EQ(code(order(request(failed))), "outcome_unknown");
    EXPECT_THROW((void)throwing("", 400), int);  // without a key, the server handles it
}

TEST_F(AfterAnOutage, MarkWithoutAReplyFreesTheKeyAndDoesNotRunTheHandler) {
    after = [](const std::string& sql) {
        if (calls(sql, "mark")) {
            throw std::runtime_error("card 4711");
        }
    };
    EXPECT_EQ(order(request(key)).status, 503);
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(logged("the key was not marked"), 1);
    EXPECT_EQ(logged("4711"), 0);
    after = before;
    EXPECT_EQ(order(request(key)).status, 201);
}

TEST_F(AfterAnOutage, RefusedMarkDoesNotRunTheHandler) {
    after = [this](const std::string& sql) {
        if (calls(sql, "open")) {  // as after a crash that has lost the claim
            database.value("DELETE FROM idempotency_keys");
        }
    };
    EXPECT_EQ(order(request(key)).status, 503);
    EXPECT_EQ(runs, 0);
    after = before;
    EXPECT_EQ(order(request(key)).status, 201);
}

TEST_F(AtMostOnceTest, LastingFaultWithItsSqlstateIsA500) {
    before = [](const std::string&) { throw Error("42501", "permission denied"); };
    EXPECT_EQ(order(request(key)).status, 500);
    EXPECT_EQ(runs, 0);
}

TEST_F(AtMostOnceTest, RoleWithoutPrivilegesIsToldWhatToGrant) {
    idempotency::Pool as_stranger(database.conninfo() + " options=-crole=pg_monitor", 1);
    EXPECT_EQ(order(request(key), AtMostOnce(as_stranger, {.observer = &observer})).status, 500);
    EXPECT_THAT(observer.events(),
                testing::ElementsAre(testing::HasSubstr("SELECT public.idempotency_grant('pg_monitor');")));
}

TEST_F(AtMostOnceTest, SchemaThatTheRoleMayNotUseIsNoMissingInstallation) {
    database.value("REVOKE USAGE ON SCHEMA public FROM PUBLIC");
    idempotency::Pool as_stranger(database.conninfo() + " options=-crole=pg_monitor", 1);
    const int status = order(request(key), AtMostOnce(as_stranger, {.observer = &observer})).status;
    database.value("GRANT USAGE ON SCHEMA public TO PUBLIC");
    EXPECT_EQ(status, 500);
    EXPECT_THAT(observer.events(),
                testing::ElementsAre(testing::HasSubstr("SELECT public.idempotency_grant('pg_monitor');")));
}

TEST_F(AtMostOnceTest, DestructorWaitsForAResponseThatIsStoredLate) {
    before = [request_thread = std::this_thread::get_id()](const std::string& sql) {
        if (calls(sql, "close") && std::this_thread::get_id() == request_thread) {
            throw std::runtime_error("the database is gone");
        }
    };
    EXPECT_EQ(order(request(key)).status, 201);
    once.reset();
    EXPECT_EQ(database.value("SELECT state FROM idempotency_keys"), "completed");
}

TEST_F(AtMostOnceTest, ExceptionReachesTheCallerAndTheLogNamesOnlyRemediesThatWork) {
    const auto failing = []() -> Response { throw std::out_of_range("a test"); };
    EXPECT_THROW((void)once->handle(operation, actor, request(key), failing), std::out_of_range);
    EXPECT_EQ(code(order(request(key))), "outcome_unknown");
    EXPECT_EQ(logged("temporary_statuses"), 1);
    EXPECT_EQ(logged("atomic") + logged("bookkeeping_tables") + logged("write"), 0);
}

TEST_F(AtMostOnceTest, RequestWithoutAKeyThatCountsIsLeftAlone) {
    before = [](const std::string& sql) { ADD_FAILURE() << sql; };
    operation.body_limit = 1;
    Request read = request(key);
    read.method = "GET";
    for (const Request& made : {request(""), read}) {
        const Response response = order(made);
        EXPECT_EQ(response.status, 201);
        EXPECT_EQ(header(response, "Correlation-Id"), "");
    }
    const auto failing = []() -> Response { throw std::out_of_range("a test"); };
    EXPECT_THROW((void)once->handle(operation, actor, request(""), failing), std::out_of_range);
    EXPECT_THAT(observer.events(), testing::IsEmpty());

    actor = {};
    EXPECT_EQ(order(request(key)).status, 201);
    EXPECT_EQ(logged("has no principal"), 1);
}

TEST_F(AtMostOnceTest, RulesOfTheOperationAreHonoured) {
    operation = {.action = "orders.create",
                 .keyed = true,
                 .body_limit = 20,
                 .location = "/orders/{resource_id}",
                 .ttl = std::chrono::days(30),
                 .ignored_fields = {"/at"}};
    EXPECT_EQ(order(request("")).status, 400);
    EXPECT_EQ(order(request(key, std::string(21, 'x'))).status, 413);
    const Response first = once->handle(operation, actor, request(key, R"({"at": 1})"), [this] {
        return Response::json(201, json{{"id", key}}.dump());
    });
    EXPECT_EQ(header(first, "Location"), "/orders/" + key);
    expect_same_response(first, order(request(key, R"({"at": 2})")));
    EXPECT_EQ(database.value("SELECT expires_at > now() + '29 days' FROM idempotency_keys"), "t");
    EXPECT_EQ(runs, 0);
}

TEST_F(AtMostOnceTest, BodyAboveTheLimitIsHashedAsBytes) {
    operation.body_limit = 4;
    const Response first = order(request(key, "[1, 2]"));
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, order(request(key, "[1, 2]")));
    EXPECT_EQ(code(order(request(key, "[1,2]"))), "idempotency_key_reuse");
    EXPECT_EQ(runs, 1);
}

TEST_F(AtMostOnceTest, AnyTextIsAKey) {
    const Response first = order(request("order-1"));
    EXPECT_EQ(first.status, 201);
    expect_same_response(first, order(request("order-1")));
}

TEST_F(AtMostOnceTest, RequiredKeyWithoutAUserIsRefused) {
    operation.keyed = true;
    actor = {};
    EXPECT_EQ(code(order(request(key))), "unknown_principal");
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(logged("Actor::guest"), 1);
    EXPECT_EQ(order(request("")).status, 201);
}

TEST_F(AtMostOnceTest, OtherRulesAreRefusedByName) {
    const std::pair<std::string, Operation> refused[] = {{"action", {}},
                                                         {"statement", {.action = "a", .statement = "SELECT"}},
                                                         {"in_steps", {.action = "a", .in_steps = true}},
                                                         {"atomic", {.action = "a", .atomic = true}}};
    for (const auto& [name, wrong] : refused) {
        operation = wrong;
        EXPECT_EQ(order(request("")).status, 500);
        EXPECT_EQ(logged("Operation::" + name), 1);
    }
    EXPECT_EQ(runs, 0);
    EXPECT_THROW(AtMostOnce{AtMostOnce::RunStatement()}, idempotency::ProgramError);
}

TEST_F(AtMostOnceTest, PoolNeedsTwoRoundTripsAndOneForAReplay) {
    Proxy proxy(database.conninfo());
    idempotency::Pool one_connection(proxy.conninfo(), 1);
    const AtMostOnce on_pool(one_connection);
    order(request(new_key()), on_pool);
    proxy.round_trips();
    order(request(key), on_pool);
    EXPECT_EQ(proxy.round_trips(), 2);
    order(request(key), on_pool);
    EXPECT_EQ(proxy.round_trips(), 1);
}

TEST_F(AtMostOnceTest, HttplibSendsAStreamOnceAndItsRetryLearnsTheStatus) {
    const auto handler = protect(
        *once, operation, [this](const httplib::Request&) { return actor; },
        [this](const httplib::Request&, httplib::Response& response) {
            ++runs;
            response.set_content_provider(1, "text/plain", [](auto, auto, auto& sink) { return sink.write("x", 1); });
        });
    httplib::Request made;
    made.method = "POST";
    made.target = "/export";
    made.set_header("Idempotency-Key", key);
    httplib::Response first;
    httplib::Response retry;
    handler(made, first);
    handler(made, retry);
    EXPECT_TRUE(idempotency::httplib_routes::is_streamed(first));
    EXPECT_THAT(retry.body, testing::HasSubstr("response_not_kept"));
    EXPECT_EQ(runs, 1);
}
