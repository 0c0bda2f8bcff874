// The mistakes that a newcomer makes get a 500, and a log line that names them.
// Run by tests/integration/run.sh.
#include "idempotency/adapters/at_most_once_httplib.hpp"
#include "stage_fixture.hpp"

// --- SQL parameters.

using SqlParameter = StageTest;

TEST_F(SqlParameter, ThatIsForgottenIs500WithOrWithoutAKey) {
    const Handler forgetful = [](const Request&, Context& context) {
        context.transaction().execute("INSERT INTO effects VALUES ($1 || $2)", {"private"});
        return created();
    };
    EXPECT_EQ(send(request(new_key()), forgetful).status, 500);
    EXPECT_EQ(send(request(""), forgetful).status, 500);
    pool.prepare_all_statements();
    EXPECT_EQ(send(request(new_key()), forgetful).status, 500);
    EXPECT_EQ(logged("one value for each placeholder"), 3);
    EXPECT_EQ(logged("private"), 0);
}

TEST_F(SqlParameter, ThatIsForgottenInAQueuedStatementIs500) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        context.transaction().queue("INSERT INTO effects VALUES ($1)");
        return created();
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_EQ(logged("one value for each placeholder"), 1);
}

TEST_F(SqlParameter, ThatIsForgottenInAStepIs500) {
    operation.in_steps = true;
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        context.step("first", [](Transaction& transaction) { return transaction.execute("SELECT $1::text"), ""; });
        return created();
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_EQ(logged("one value for each placeholder"), 1);
}

TEST_F(SqlParameter, ThatIsForgottenIs500AlthoughTheHandlerHidesTheError) {
    for (const int status : {201, 400}) {
        const Response response = send(request(new_key()), [status](const Request&, Context& context) {
            try {
                context.transaction().execute("SELECT $1::text");
            } catch (const idempotency::Error& error) {
                EXPECT_EQ(error.sqlstate(), "08P01");
            }
            return Response::json(status, "{}");
        });
        EXPECT_EQ(response.status, 500);
    }
    EXPECT_EQ(logged("one value for each placeholder"), 2);
    EXPECT_EQ(keys(), 0);
}

TEST_F(SqlParameter, WithTooFewBytesForItsTypeIs500) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        context.transaction().execute("SELECT $1::integer", {idempotency::Parameter::binary("1")});
        return created();
    });
    EXPECT_EQ(response.status, 500);
}

TEST_F(SqlParameter, IsNotBlamedForTheSameSqlstateFromAPooler) {
    const Handler handler = [](const Request&, Context&) -> Response {
        throw idempotency::Error("08P01", "query_wait_timeout");
    };
    EXPECT_EQ(send(request(new_key()), handler).status, 503);
    EXPECT_EQ(logged("placeholder"), 0);
}

// --- Connection strings.

using ConnectionString = StageTest;

TEST_F(ConnectionString, ThatIsMalformedIs500AndIsNotLogged) {
    options.log_messages = true;
    for (const char* conninfo : {"postgresql://app:made%up-word@/shop", "postgres://app:up-word@[::1/shop",
                                 "postgresql:///shop?password=made&up-word", "dbname=shop password=made up-word"}) {
        idempotency::Pool malformed(conninfo);
        use(malformed);
        EXPECT_EQ(send(request(new_key()), creating()).status, 500) << conninfo;
        const idempotency::AtMostOnce once(malformed, {.observer = &observer});
        EXPECT_EQ(once.handle(operation, actor, request(new_key()), created).status, 500) << conninfo;
        EXPECT_EQ(once.handle(operation, actor, request(""), created).status, 201) << conninfo;
    }
    EXPECT_EQ(logged("the connection string is malformed"), 8);
    EXPECT_EQ(logged("up-word"), 0);
}

TEST_F(ConnectionString, WhosePasswordIsTakenForAnotherPartIsNotLogged) {
    const std::vector<std::string> conninfos = {
        "postgresql://app:made@%2Fup-word@/shop",  // the host, here a missing folder so that no name is looked up
        "postgresql://app:up-word/made@/shop",     // the port
        "postgresql://app:up-word/shop",
        "postgresql+psycopg://app:up-word@/shop",  // the name of the database
        database.conninfo() + " dbname=postgresql://app:up-word@/shop",
        database.conninfo() + " dbname=shop;password=up-word",
        database.conninfo() + " user= password=up-word",
    };
    for (const std::string& conninfo : conninfos) {
        idempotency::Pool misread(conninfo);
        use(misread);
        EXPECT_EQ(send(request(new_key()), creating()).status, 503) << conninfo;
    }
    EXPECT_EQ(logged("the connection string looks malformed"), std::ssize(conninfos));
    EXPECT_EQ(logged("up-word"), 0);
}

TEST_F(ConnectionString, ThatIsUnusualStillConnects) {
    for (const std::string& conninfo : {database.name(), database.conninfo() + " application_name=shop://a=b"}) {
        idempotency::Pool unusual(conninfo);
        use(unusual);
        EXPECT_EQ(send(request(new_key()), creating()).status, 201) << conninfo;
    }
}

TEST_F(ConnectionString, ThatIsWellFormedKeepsTheReasonOfAFailure) {
    idempotency::Pool refused(database.conninfo() + " user=ann@shop password=a=b@c options=-cjit=off");
    use(refused);
    EXPECT_EQ(send(request(new_key()), creating()).status, 503);
    EXPECT_EQ(logged("ann@shop"), 1);
}

// --- Missing actions and functions.

using Missing = StageTest;

TEST_F(Missing, ActionIsNamedIfTheRequestHasAKey) {
    operation.action.clear();
    EXPECT_EQ(send(request(new_key()), creating()).status, 500);
    EXPECT_EQ(send(request(""), creating()).status, 201);
    EXPECT_EQ(logged("Operation::action is empty"), 1);
}

TEST_F(Missing, HandlerIsNamed) {
    EXPECT_EQ(send(request(new_key()), {}).status, 500);
    EXPECT_EQ(send(request(""), {}).status, 500);
    EXPECT_EQ(logged("has no handler"), 2);
}

TEST_F(Missing, AuthenticateIsNamed) {
    EXPECT_EQ(stage->handle(operation, {}, request(new_key()), creating()).status, 500);
    EXPECT_EQ(logged("authenticate function is empty"), 1);
}

TEST_F(Missing, HandlerOfAtMostOnceIsNamedAndSpendsNoKey) {
    const idempotency::AtMostOnce once(pool, {.observer = &observer});
    const std::function<Response()> plain;
    const std::function<Response(idempotency::AtMostOnce::Context&)> with_context;
    EXPECT_EQ(once.handle(operation, actor, request(new_key()), plain).status, 500);
    EXPECT_EQ(once.handle(operation, actor, request(new_key()), with_context).status, 500);
    EXPECT_EQ(logged("has no handler"), 2);
    EXPECT_EQ(keys(), 0);
}

TEST_F(Missing, HandlerIsNotNeededToRefuseASender) {
    const idempotency::AtMostOnce once(pool);
    const idempotency::Problem refusal{401, "unauthorized", "Log in."};
    EXPECT_EQ(once.handle(operation, refusal, request(new_key()), std::function<Response()>()).status, 401);
}

TEST_F(Missing, FunctionOfProtectIsNamedAndSpendsNoKey) {
    const idempotency::AtMostOnce once(pool);
    httplib::Request keyed;
    keyed.method = "POST";
    keyed.set_header("Idempotency-Key", new_key());
    httplib::Response response;
    const auto names = [](const char* text) {
        return testing::ThrowsMessage<idempotency::ProgramError>(testing::HasSubstr(text));
    };
    const auto sender_of = [this](const httplib::Request&) { return actor; };
    const httplib::Server::Handler none;
    EXPECT_THAT([&] { protect(once, operation, {}, none)(keyed, response); }, names("sender_of"));
    EXPECT_THAT([&] { protect(once, operation, sender_of, none)(keyed, response); }, names("handler"));
    EXPECT_EQ(keys(), 0);
}
