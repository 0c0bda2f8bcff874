// The stage where HTTP cannot look: attempts, errors of handlers, what is stored. The rest is in tests/conformance.
// Run by tests/integration/run.sh.
#include <libpq-fe.h>

#include <future>
#include <utility>

#include "ends_before.hpp"
#include "stage_fixture.hpp"

using Events = StageTest;
using InProgress = ImpatientStageTest;
using Retry = ImpatientStageTest;
using Expired = StageTest;
using NotStored = StageTest;
using StoredFinal = StageTest;
using Unstorable = StageTest;
using Ignored = StageTest;
using PerPrincipal = StageTest;
using Log = StageTest;
using Authentication = StageTest;

TEST_F(Events, NameEveryOutcome) {
    const std::string key = new_key();
    send(request(key), creating());
    send(request(key), creating());
    send(request(key, "{}"), creating());
    send(request(new_key()), responding(429));
    EXPECT_THAT(observer.events(),
                ::testing::ElementsAre("started", "stored 201", "replayed 201", "refused 422 idempotency_key_reuse",
                                       "started", "not_stored 429"));
}

TEST_F(StoredFinal, AnyTextWithItsHeaders) {
    const auto responding_with = [&](int status, const std::string& type, const std::string& body) {
        return [=, this](const Request& made, Context& context) {
            Response response = creating()(made, context);
            response.status = status;
            response.body = body;
            response.headers.set("Content-Type", type);
            response.headers.set("X-Own", "1");
            return response;
        };
    };
    for (const auto& [status, type, body] : std::initializer_list<std::tuple<int, std::string, std::string>>{
             {200, "text/plain", "OK"},
             {201, "application/vnd.api+json", R"({"data":{"id":"7"}})"},
             {200, "text/html; charset=utf-8", "<p>Thanks"},
             {409, "application/json", R"({"a":1})"}}) {
        const std::string key = new_key();
        const Response first = send(request(key), responding_with(status, type, body));
        const Response retry = send(request(key), creating());
        EXPECT_EQ(first.status, status);
        EXPECT_EQ(first.body, body);
        EXPECT_EQ(header(first, "Content-Type"), type);
        EXPECT_EQ(header(retry, "X-Own"), "1");
        EXPECT_EQ(header(retry, "Idempotent-Replay"), "true");
        expect_same_response(first, retry);
    }
    EXPECT_EQ(effects(), 3);
    // The corrected form can use the key of a page with an error.
    const std::string key = new_key();
    EXPECT_EQ(send(request(key), responding_with(422, "text/html", "<form>")).status, 422);
    EXPECT_EQ(send(request(key, "{}"), creating()).status, 201);
}

TEST_F(StoredFinal, ARedirectAfterAWriteUnlessTheOperationForbidsIt) {
    const auto redirecting = [&](const Request& made, Context& context) {
        creating()(made, context);
        return Response{303, {}, ""};
    };
    const auto with_location = [&](const Request& made, Context& context) {
        Response response = redirecting(made, context);
        response.headers.set("Location", "/thanks");
        return response;
    };
    for (const bool is_default : {true, false}) {
        if (!is_default) {
            operation.redirects = false;
        }
        database.value("TRUNCATE effects");
        const std::string key = new_key();
        const Response first = send(request(key), with_location);
        const Response retry = send(request(key), with_location);
        EXPECT_EQ(first.status, 303);
        EXPECT_EQ(header(retry, "Location"), "/thanks");
        EXPECT_EQ(header(retry, "Idempotent-Replay"), is_default ? "true" : "");
        EXPECT_EQ(effects(), is_default ? 1 : 0);
        send(request(""), with_location);
        EXPECT_EQ(effects(), is_default ? 2 : 0);
    }
}

TEST_F(NotStored, ARedirectWithoutAWrite) {
    const std::string key = new_key();
    const Response first = send(request(key), [](const Request&, Context&) {
        Response to_login{302, {}, ""};
        to_login.headers.set("Location", "/login");
        return to_login;
    });
    EXPECT_EQ(header(first, "Location"), "/login");
    EXPECT_EQ(keys(), 0);
    EXPECT_EQ(send(request(key), creating()).status, 201);
}

TEST_F(InProgress, 409AfterLockTimeout) {
    std::promise<void> begun;
    std::promise<void> go_on;
    const std::string key = new_key();
    auto first = std::async(std::launch::async, [&] {
        return send(request(key), [&](const Request& made, Context& context) {
            begun.set_value();
            go_on.get_future().wait();
            return creating()(made, context);
        });
    });
    begun.get_future().wait();
    // A retry waits in the process if it reaches the stage of the first request, and otherwise in PostgreSQL.
    const idempotency::Stage other_process(pool, options);
    const auto authenticate = [this](const Request&) { return actor; };
    for (const idempotency::Stage* const receiver : {&std::as_const(*stage), &other_process}) {
        const EndsBefore default_of_pool(std::chrono::seconds(5));  // that of idempotency.wait_timeout is longer still
        observer.last_claim = std::chrono::nanoseconds(0);
        const Response second = receiver->handle(operation, authenticate, request(key), creating());
        EXPECT_EQ(second.status, 409);
        EXPECT_EQ(code(second), "request_in_progress");
        EXPECT_NE(header(second, "Retry-After"), "");
        EXPECT_GE(observer.last_claim.load(), std::chrono::milliseconds(100));
    }
    EXPECT_EQ(keys(), 0);
    go_on.set_value();
    const Response stored = first.get();
    expect_same_response(stored, send(request(key), creating()));
    EXPECT_EQ(effects(), 1);
}

TEST_F(InProgress, HasTheSameLimitAndTypeInTheProcessAsInTheServer) {
    database.value("SELECT idempotency_configure('wait_timeout', '30 seconds')");
    database.value("SELECT idempotency_configure('error_url', 'https://example.com/errors#{code}')");
    const idempotency::Stage other_process(pool);
    const auto authenticate = [this](const Request&) { return actor; };
    const Request made = request(new_key());
    const Response first = send(made, [&](const Request&, Context& context) {
        const EndsBefore wait_timeout(std::chrono::seconds(30));
        for (const Response& retry :
             {send(made, creating()), other_process.handle(operation, authenticate, made, creating())}) {
            EXPECT_EQ(retry.status, 409);
            EXPECT_EQ(json::parse(retry.body)["type"], "https://example.com/errors#request_in_progress");
        }
        return creating()(made, context);
    });
    EXPECT_EQ(first.status, 201);
}

TEST_F(Retry, ReinvokesWithFreshBuffer) {
    std::vector<std::string> bodies;
    const Response response = send(request(new_key()), [&](const Request& made, Context& context) {
        const std::string attempt = std::to_string(context.attempt());
        bodies.push_back(made.body);
        context.transaction().execute("INSERT INTO effects VALUES ('attempt ' || $1)", {attempt});
        Response created = Response::json(201, R"({"attempt":)" + attempt + "}");
        created.headers.set("X-Attempt-" + attempt, "yes");
        if (context.attempt() == 1) {
            raise(context, "40P01");
        }
        return created;
    });
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(response.body, R"({"attempt":2})");
    EXPECT_EQ(header(response, "X-Attempt-1"), "");
    EXPECT_EQ(header(response, "X-Attempt-2"), "yes");
    EXPECT_THAT(bodies, ::testing::ElementsAre(R"({"sku":"A-1"})", R"({"sku":"A-1"})"));
    EXPECT_EQ(database.value("SELECT string_agg(note, ',') FROM effects"), "attempt 2");
    EXPECT_THAT(observer.events(), ::testing::ElementsAre("started", "retried 40P01", "started", "stored 201"));
}

TEST_F(Retry, EndsAfterTxRetryMaxAndALockOfTheHandlerIsNeverRequestInProgress) {
    database.value("INSERT INTO effects VALUES ('locked')");
    pool.run([&](idempotency::Transaction& transaction) {
        transaction.execute("SELECT * FROM effects FOR UPDATE");
        const Response response = send(request(new_key()), [&](const Request&, Context& context) {
            ++runs;
            context.transaction().execute("UPDATE effects SET note = 'mine'");
            return Response::json(200, "{}");
        });
        EXPECT_EQ(response.status, 503);
        EXPECT_EQ(code(response), "service_unavailable");
    });
    EXPECT_EQ(runs, 4);
    EXPECT_THAT(observer.events(), ::testing::Contains("retried 55P03").Times(3));
}

TEST_F(Retry, HandlerThatSwallowsADeadlockRunsAgain) {
    const Response response = send(request(new_key()), [&](const Request& made, Context& context) {
        if (context.attempt() == 1) {
            EXPECT_THROW(raise(context, "40P01"), idempotency::Error);
            return Response::json(201, "{}");
        }
        return creating()(made, context);
    });
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(effects(), 1);
}

TEST_F(Retry, IsNotNeededAfterARollbackToASavepoint) {
    const Response response = send(request(new_key()), [&](const Request& made, Context& context) {
        context.transaction().execute("SAVEPOINT attempt");
        EXPECT_THROW(raise(context, "40P01"), idempotency::Error);
        context.transaction().execute("ROLLBACK TO SAVEPOINT attempt");
        return creating()(made, context);
    });
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(runs, 1);
}

TEST_F(Retry, HasTheSameKeysForOtherServicesAlsoWithoutAHeader) {
    std::vector<std::string> charged;
    const Handler charging = [&](const Request&, Context& context) {
        charged.push_back(context.key("charge").to_string());
        if (context.attempt() == 1) {
            raise(context, "40001");
        }
        return Response{204, {}, ""};
    };
    send(request(""), charging);
    send(request(""), charging);
    ASSERT_EQ(charged.size(), 4U);
    EXPECT_EQ(charged[0], charged[1]);
    EXPECT_EQ(charged[2], charged[3]);
    EXPECT_NE(charged[0], charged[2]) << "another request";
}

TEST_F(Retry, IsDecidedByTheLastErrorIfASavepointCuredTheFirst) {
    database.value("CREATE UNIQUE INDEX ON effects (note)");
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        ++runs;
        context.transaction().execute("INSERT INTO effects VALUES ('taken')");
        context.transaction().execute("SAVEPOINT one");
        EXPECT_THROW(raise(context, "55P03"), idempotency::Error);
        context.transaction().execute("ROLLBACK TO one");
        EXPECT_THROW(context.transaction().execute("INSERT INTO effects VALUES ('taken')"), idempotency::Error);
        return context.problem(409, "taken", "Somebody has taken it.");
    });
    EXPECT_EQ(response.status, 409);
    EXPECT_EQ(runs, 1);
}

TEST_F(Ignored, RequestWithoutKeyIsATransactionForLibpqToo) {
    send(request(""), [](const Request&, Context& context) {
        EXPECT_EQ(PQtransactionStatus(context.transaction().native_handle()), PQTRANS_INTRANS);
        return Response{204, {}, ""};
    });
}

TEST_F(Expired, TreatedAsAbsent) {
    const std::string key = new_key();
    send(request(key), creating());
    for (const char* state : {"completed", "in_progress"}) {
        database.value("UPDATE idempotency_keys SET expires_at = now(), state = '" + std::string(state) + "'");
        const Response next = send(request(key), creating());
        EXPECT_EQ(next.status, 201);
        EXPECT_EQ(header(next, "Idempotent-Replay"), "");
    }
    EXPECT_EQ(effects(), 3);
}

TEST_F(NotStored, RequestInProgressOfTheHandlerItself) {
    EXPECT_EQ(send(request(new_key()), responding(409, "request_in_progress")).status, 409);
    EXPECT_EQ(keys(), 0);
}

TEST_F(StoredFinal, AlsoWithoutABody) {
    const std::string key = new_key();
    const Response first = send(request(key), [](const Request&, Context&) { return Response{410, {}, ""}; });
    expect_same_response(first, send(request(key), creating()));
}

TEST_F(StoredFinal, KeepsTheETagAndTheLocationOfTheHandlerInTheFirstResponse) {
    const Response first = send(request(new_key()), [](const Request&, Context&) {
        Response created = Response::json(201, R"({"version":7})");
        created.headers.set("ETag", "W/\"abc\"");
        created.headers.set("Location", "/orders/17");
        return created;
    });
    EXPECT_EQ(header(first, "ETag"), "W/\"abc\"");
    EXPECT_EQ(header(first, "Location"), "/orders/17");
}

TEST_F(StoredFinal, InvalidRequestSaysWhere) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        return context.invalid("#/amount", "Must be above 0.");
    });
    EXPECT_EQ(response.status, 400);
    EXPECT_EQ(json::parse(response.body)["errors"][0]["pointer"], "#/amount");
}

// The conformance service sets Operation::binary, so its rules do not reach Stage's own check of the body.
TEST_F(StoredFinal, JsonThatJsonbRefusesKeepsItsBytes) {
    for (const std::string value : {R"("\u0000")", R"("\ud800")", R"("\\ud\uDC00")", "1e999999"}) {
        const std::string key = new_key();
        const std::string body = R"({"version":3,"a":)" + value + '}';
        const Response first = send(request(key), [&](const Request&, Context&) { return Response::json(201, body); });
        EXPECT_EQ(first.body, body);
        EXPECT_EQ(header(first, "ETag"), "\"3\"");
        expect_same_response(first, send(request(key), creating()));
    }
}

TEST_F(Unstorable, SuccessBecomes500AndIsRolledBack) {
    for (const std::string& body :
         {std::string("not json"), std::string(R"({"a":"\u0000")"), std::string(R"({"a":"\ud8"})"),
          std::string("{\"a\":01}"), std::string("\xff\xfe"), std::string("{\"a\":1} x")}) {
        const std::string key = new_key();
        const Response response = send(request(key), [&](const Request&, Context& context) {
            context.transaction().execute("INSERT INTO effects VALUES ('lost')");
            return Response::json(201, body);
        });
        EXPECT_EQ(response.status, 500) << body;
        EXPECT_EQ(code(response), "internal_error");
        EXPECT_EQ(keys() + effects(), 0);
    }
    EXPECT_THAT(observer.events(), ::testing::Contains(::testing::StartsWith("failed 500 22")).Times(6));
}

TEST_F(Unstorable, HandlerThatThrowsIs500AndNothingLeaks) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) -> Response {
        context.transaction().execute("INSERT INTO effects VALUES ('lost')");
        throw std::runtime_error("password is hunter2");
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_THAT(response.body, ::testing::Not(::testing::HasSubstr("hunter2")));
    EXPECT_THAT(observer.events(), ::testing::Contains(::testing::StartsWith("failed 500 std::runtime_error")));
    EXPECT_EQ(keys() + effects(), 0);
}

TEST_F(Unstorable, HandlerThatThrowsANumberIs500) {
    for (const std::string& key : {std::string(), new_key()}) {
        EXPECT_EQ(send(request(key), [](const Request&, Context&) -> Response { throw 42; }).status, 500);
    }
}

TEST_F(Log, HasNoValueOfTheRequestUnlessYouAskForIt) {
    const Handler reading = [](const Request& made, Context& context) {
        context.transaction().execute("SELECT $1::integer", {made.body});
        return Response{204, {}, ""};
    };
    const Handler parsing = [](const Request& made, Context&) { return Response::json(200, json::parse(made.body)); };
    const std::string card = "4111 1111 1111 1111";
    const auto mentions = ::testing::Contains(::testing::HasSubstr(card.substr(0, 4)));
    for (const Handler& handler : {reading, parsing}) {
        EXPECT_EQ(send(request(new_key(), card), handler).status, 500);
    }
    EXPECT_THAT(observer.events(), ::testing::Not(mentions));
    EXPECT_THAT(observer.events(), ::testing::Contains(::testing::HasSubstr("22P02: invalid_text_representation")));
    options.log_messages = true;
    use(pool);
    EXPECT_EQ(send(request(new_key(), card), reading).status, 500);
    EXPECT_THAT(observer.events(), mentions);
}

TEST_F(Log, HasTheCorrelationIdOfTheResponse) {
    const Response response = send(request(new_key()), creating());
    EXPECT_THAT(observer.correlation_ids(), ::testing::ElementsAre(header(response, "Correlation-Id")));
}

TEST_F(Log, ThatThrowsDoesNotChangeTheResponse) {
    class Full final : public idempotency::Observer {
        void observe(const idempotency::Event&) override { throw std::runtime_error("the disk is full"); }
    } full;
    options.observer = &full;
    use(pool);
    const std::string key = new_key();
    const Response first = send(request(key), creating());
    expect_same_response(first, send(request(key), creating()));
}

TEST_F(Ignored, AnonymousActor) {
    actor.principal_id.reset();
    const std::string key = new_key();
    send(request(key), creating());
    send(request(key), creating());
    EXPECT_EQ(effects(), 2);
    EXPECT_EQ(keys(), 0);
    EXPECT_THAT(observer.events(), ::testing::ElementsAre(::testing::HasSubstr("Actor::of(id)"))) << "once";
}

TEST_F(Authentication, ThatThrowsIs500) {
    const auto refusing = [](const Request&) -> std::variant<idempotency::Actor, idempotency::Problem> { throw 42; };
    EXPECT_EQ(stage->handle(operation, refusing, request(new_key()), creating()).status, 500);
    EXPECT_EQ(runs, 0);
}

TEST_F(Authentication, ThatFailsNamesAWayToAuthenticate) {
    idempotency::Problem problem{401, "unauthorized", "Log in."};
    const auto refusing = [&](const Request&) { return problem; };
    EXPECT_EQ(header(stage->handle(operation, refusing, request(""), {}), "WWW-Authenticate"), "Bearer");
    problem.headers.set("WWW-Authenticate", "Basic");
    EXPECT_EQ(header(stage->handle(operation, refusing, request(""), {}), "WWW-Authenticate"), "Basic");
}

TEST_F(PerPrincipal, OneWithAnotherIdHasTheUuidThatSqlMakes) {
    for (const auto& made : {idempotency::Uuid::of("user", 4711), idempotency::Uuid::of("user", "4711")}) {
        EXPECT_EQ(database.value("SELECT idempotency_key('user', '4711')"), made.to_string());
    }
}

TEST_F(Unstorable, ANumberThatIsTooLargeForJsonbIsReplayedAsItWasSent) {
    const std::string key = new_key();
    const Handler handler = [](const Request&, Context& context) {
        write(context.transaction(), "order");
        return Response::json(201, R"({"a":1e999999})");
    };
    const Response first = send(request(key), handler);
    EXPECT_EQ(first.body, R"({"a":1e999999})");
    expect_same_response(first, send(request(key), handler));
    EXPECT_EQ(effects(), 1);
}

TEST_F(Unstorable, AnotherRedirectAfterAWriteIsA500) {
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        write(context.transaction(), "order");
        return Response{307, {}, ""};
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_EQ(keys() + effects(), 0);
    EXPECT_EQ(logged("use a 303"), 1);
}

TEST_F(Unstorable, AnotherRedirectDoesNotDropAHookInSilence) {
    bool has_run = false;
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        context.on_commit([&] { has_run = true; });
        return Response{307, {}, ""};
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_FALSE(has_run);
}

TEST_F(Log, NamesEachKindOfRedirectThatWasRolledBack) {
    operation.redirects = false;
    for (const int status : {300, 302, 307, 307, 308}) {  // the 302 has no Location
        const Response response = send(request(new_key()), [&](const Request&, Context& context) {
            write(context.transaction(), "order");
            return Response{status, {}, ""};
        });
        EXPECT_EQ(response.status, status);
        EXPECT_EQ(logged("warned orders.create: a " + std::to_string(status) + " is not stored"), 1);
    }
    EXPECT_EQ(keys() + effects(), 0);
}

TEST_F(Log, HasNoLineFeedOfTheRequest) {
    options.log_messages = true;
    use(pool);
    send(request(new_key(), "a\nb"), [](const Request& made, Context& context) {
        context.transaction().execute("SELECT $1::integer", {made.body});
        return created();
    });
    EXPECT_EQ(logged("\"a b\""), 1);
}
