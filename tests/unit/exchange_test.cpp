// Each transition of the protocol without I/O: requests, failures and concurrent retries.
#include <fstream>

#include "idempotency/core/fingerprint.hpp"
#include "core/hex.hpp"
#include "core/http_fingerprint.hpp"
#include "exchange_fixture.hpp"

namespace exchange_test {

using Admission = ExchangeTest;

TEST_F(Admission, ARefusalOfTheAuthenticationNeedsNoDatabase) {
    Driven& one = another();
    EXPECT_EQ(one.start(Problem{401, "unauthorized", "Log in."}), "respond 401");
    EXPECT_EQ(one.response().headers.get("WWW-Authenticate"), "Bearer");
    EXPECT_TRUE(one.response().headers.get("Correlation-Id"));
}

TEST_F(Admission, AnErrorOfTheAuthenticationGetsNoNewAttempt) { EXPECT_EQ(another().fails("40001"), "respond 503"); }

TEST_F(Admission, ALargeBodyIsRefused) {
    operation.body_limit = 5;
    EXPECT_EQ(another().start(), "respond 413");
}

TEST_F(Admission, AQueryIsRefusedUnlessTheOperationAllowsIt) {
    request.target = "/orders?notify=true";
    EXPECT_EQ(another().start(), "respond 400");
    operation.allows_query = true;
    Driven& one = started();
    ASSERT_EQ(one.begins(), "open");
    EXPECT_EQ(one.argument(0)["fingerprint"],
              to_hex(http_fingerprint("POST", request.target, cover_body("", request.body))));
}

TEST_F(Admission, TheFactsAreJsonWhateverTheirStringsHave) {
    for (const std::string odd : {"\"", "\\", "\t", "\xC3\xA4"}) {
        operation.action = operation.location = "a" + odd;
        request.headers.set("Idempotency-Key", odd);
        Driven& one = started();
        ASSERT_EQ(one.begins(), "open");
        EXPECT_EQ(one.argument(0)["action"], operation.action);
        EXPECT_EQ(one.argument(0)["location"], operation.location);
        EXPECT_EQ(one.argument(0)["key"], odd.size() == 1 ? odd : "\x7F\x7F");
    }
}

TEST_F(Admission, TheOpenNamesTheCommandThatFollowsIt) {
    Driven& one = started();
    ASSERT_EQ(one.begins(), "open");
    const std::string announced = one.query().next_command;
    ASSERT_EQ(one.says("run"), "savepoint");
    EXPECT_EQ(std::get<Command>(one.next).sql, announced);
}

TEST_F(Admission, AMissingKeyGoesToTheServerIfItIsRequired) {
    request.headers.remove("Idempotency-Key");
    Driven& one = started();
    ASSERT_EQ(one.begins(), "open");
    EXPECT_EQ(one.argument(0)["key"], "");
}

TEST_F(Admission, WithoutAKeyOnlyASuccessCommits) {
    operation.key_required = false;
    request.headers.remove("Idempotency-Key");
    Driven& success = started();
    EXPECT_FALSE(success.exchange.is_keyed());
    ASSERT_EQ(success.done(), "handle");
    ASSERT_EQ(success.handles(201), "commit");
    EXPECT_EQ(success.done(), "respond 201");
    Driven& error = started();
    error.done();
    EXPECT_EQ(error.handles(404), "respond 404");
}

TEST_F(Admission, AKeyWithoutAPrincipalGetsOneWarning) {
    for (int i = 0; i < 2; ++i) {
        Driven& one = another();
        one.start(Actor{});
        EXPECT_EQ(one.done(), "handle");
    }
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("no principal")));
}

TEST_F(Admission, AnEmptyUserIdIsAnonymous) {
    EXPECT_EQ(Actor::of("").principal_id, std::nullopt);
    EXPECT_EQ(Actor::of("", "tenant").principal_id, std::nullopt);
    another().start(Actor{Uuid::of("user", "")});
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("no principal")));
}

TEST_F(Admission, AnActorHasThePrincipalOfTheProtocol) {
    const std::string uuid = "0a000000-0000-7000-8000-000000000001";
    EXPECT_EQ(Actor::of("4711").principal_id, Uuid::of("user", 4711));
    EXPECT_EQ(Actor::of(uuid).principal_id, Uuid::parse(uuid));
    EXPECT_NE(Actor::of(uuid, "a").principal_id, Actor::of(uuid, "b").principal_id);
    EXPECT_EQ(Actor::of("0A000000-0000-7000-8000-000000000001", "a").principal_id, Actor::of(uuid, "a").principal_id);
}

using Opening = ExchangeTest;

TEST_F(Opening, TheExtensionReadsTheJsonArguments) {
    Driven& one = started();
    one.begins();
    EXPECT_THAT(one.query().sql, HasSubstr("\"Own\".idempotency_jsonb($1::text)"));
    one.says("run");
    one.done();
    one.handles(201);
    EXPECT_THAT(one.query().sql, HasSubstr("\"Own\".idempotency_jsonb($2::text)"));
}

TEST_F(Opening, TheSqlOnlyInstallationGetsAPlainCast) {
    Driven& one = started();
    one.done();
    one.done({"public", std::nullopt, "shop", std::nullopt, std::nullopt});
    one.done(settings_row());
    EXPECT_THAT(one.query().sql, HasSubstr("idempotency_open($1::jsonb,"));
}

TEST_F(Opening, OnlyTheFirstRequestLooksForTheSchema) {
    Driven& first = started();
    ASSERT_EQ(first.done(), "find schema");
    ASSERT_EQ(first.done(schema_row), "read settings");
    ASSERT_EQ(first.done(settings_row()), "open");
    EXPECT_THAT(first.query().sql, HasSubstr("\"Own\".idempotency_open"));
    first.says("send", 200);
    EXPECT_EQ(started().done(), "open");
}

TEST_F(Opening, ADatabaseWithoutTheFunctionsSaysWhatToType) {
    Driven& one = started();
    one.done();
    EXPECT_EQ(one.done({}), "respond 500");
    EXPECT_THAT(log.details, HasSubstr("migrate up"));
}

TEST_F(Opening, ADatabaseTooOldToTellItsVersionIsRefusedBeforeItsSettingsAreRead) {
    Driven& one = started();
    one.done();
    EXPECT_EQ(one.done({"public", std::nullopt, "shop", "1.0"}), "respond 500");
    EXPECT_THAT(log.details, HasSubstr("the database has pg_idempotency 1.0"));
    EXPECT_THAT(log.details, HasSubstr("pg_idempotency setup"));
}

TEST_F(Opening, AVersionIsComparedAsNumbers) {
    Driven& one = started();
    one.done();
    one.done(schema_row);
    EXPECT_EQ(one.done(settings_row("250", "10.0")), "open");
}

TEST_F(Opening, FunctionsThatHaveMovedAreFoundAgain) {
    Driven& one = started();
    one.begins();
    ASSERT_EQ(one.fails("42883"), "begin");
    EXPECT_EQ(one.done(), "find schema");
}

TEST_F(Opening, TheServerGetsTheOptionsAndNoBody) {
    service = Service({.create_principals = false});
    operation.ttl = std::chrono::hours(1);
    operation.location = "/orders/{resource_id}";
    operation.ignored_fields = {"/sku"};
    request.headers.set("Correlation-Id", "c-1");
    const auto hash = [](std::string_view body) { return to_hex(*Fingerprinter().compute("POST", "/orders", body)); };
    Driven& one = started();
    one.begins();
    EXPECT_EQ(one.argument(0), json({{"user", user.principal_id->to_string()},
                                     {"key", "01890ebf-d400-7b7c-8f89-000000000001"},
                                     {"action", "orders.create"},
                                     {"fingerprint", hash("{}")},
                                     {"correlation_id", "c-1"},
                                     {"location", "/orders/{resource_id}"},
                                     {"ttl", "3600 seconds"},
                                     {"create_principal", false}}));
}

TEST_F(Opening, TheHashOfIgnoredFieldsIsSentOnlyAfterAReuseWithAnyStatus) {
    operation.ignored_fields = {"/sku"};
    // {"code":"idempotency_key_reuse"}
    const std::string reuse = "7b22636f6465223a226964656d706f74656e63795f6b65795f7265757365227d";
    Driven& one = started();
    one.begins();
    ASSERT_EQ(one.says("send", 409, {}, reuse), "begin");
    one.begins();
    const std::string whole = to_hex(*Fingerprinter().compute("POST", "/orders", request.body));
    EXPECT_EQ(one.argument(0)["older_fingerprints"], json::array({whole}));
    EXPECT_EQ(one.says("send", 409, {}, reuse), "respond 409");
}

TEST_F(Opening, TheOlderFingerprintOfAFormIsSentOnlyAfterAReuse) {
    request.headers.set("Content-Type", "application/x-www-form-urlencoded");
    request.body = "sku=A";
    // {"code":"idempotency_key_reuse"}
    const std::string reuse = "7b22636f6465223a226964656d706f74656e63795f6b65795f7265757365227d";
    Driven& one = started();
    one.begins();
    EXPECT_FALSE(one.argument(0).contains("older_fingerprints"));
    ASSERT_EQ(one.says("send", 422, {}, reuse), "begin");
    one.begins();
    const std::string of_bytes = to_hex(*Fingerprinter().compute("POST", "/orders", request.body));
    EXPECT_EQ(one.argument(0)["older_fingerprints"], json::array({of_bytes}));
}

// Copying the key for each line, or starting the search over after each mismatch, takes minutes here.
TEST_F(Opening, ManyLinesOfAKeyAndALongBoundaryTakeLinearTime) {
    service = Service({.existing_handlers = true, .secret = std::string(32, 's')});
    operation.atomic = true;
    for (int line = 0; line < 100'000; ++line) {
        request.headers.add("Idempotency-Key", std::string(100, 'k'));
    }
    request.body = std::string(8'000'000, '-');
    request.headers.set("Content-Type", "multipart/mixed; boundary=" + request.body.substr(0, 500'000) + 'x');
    const std::clock_t began = std::clock();
    Driven& one = started();
    ASSERT_EQ(one.begins(), "open");
    EXPECT_LT(std::clock() - began, 10 * CLOCKS_PER_SEC);
    EXPECT_EQ(one.argument(0)["key"].get<std::string>().size(), 1025U);
}

TEST_F(Opening, ADriverThatReturnsNoRowGetsA500) {
    for (const Values& row : {Values{}, Values{std::nullopt}, Values{"run", std::nullopt, std::nullopt}}) {
        Driven driven(Exchange(service, operation, request));
        driven.start();
        ASSERT_EQ(driven.begins(), "open");
        EXPECT_EQ(driven.done(row), "respond 500");
    }
}

TEST_F(Opening, ADriverThatReturnsNoRowAboutTheInstallationGetsA500) {
    for (const std::vector<Values>& rows : {std::vector<Values>{{}}, std::vector<Values>{schema_row, {}}}) {
        Driven driven(Exchange(service, operation, request));
        driven.start();
        std::string next = driven.done();
        for (const Values& row : rows) {
            next = driven.done(row);
        }
        EXPECT_EQ(next, "respond 500");
    }
}

TEST_F(Opening, AKeyOfAnyBytesBecomesText) {
    request.headers.set("Idempotency-Key", std::string("a\xE4\0", 3));
    Driven& one = started();
    one.begins();
    EXPECT_EQ(one.argument(0)["key"], "a\x7F\x7F");
}

TEST_F(Opening, AReplayIsSentWithItsBytes) {
    Driven& one = started();
    one.begins();
    ASSERT_EQ(one.says("send", 201, {{"Idempotent-Replay", "true"}}, "ff0041"), "respond 201");
    EXPECT_EQ(one.response().body, std::string("\xFF\0A", 3));
    EXPECT_THAT(log.events, ElementsAre("replayed"));
}

TEST_F(Opening, ANewPrincipalCommitsAndCostsNoAttemptTheFirstTime) {
    Driven& one = started();
    for (const int attempt : {1, 2}) {
        one.begins();
        ASSERT_EQ(one.says("commit_and_again"), "commit");
        ASSERT_EQ(one.done(), "begin");
        EXPECT_EQ(one.exchange.context().attempt(), attempt);
    }
}

using Closing = ExchangeTest;

TEST_F(Closing, ASuccessClosesAndCommitsTogetherAndThenRunsItsHooks) {
    Driven& one = running();
    std::vector<int> calls;
    one.context().on_commit([] { throw std::runtime_error("no mail"); });
    one.context().on_commit([&] { one.context().on_commit([&] { calls.push_back(1); }); });
    ASSERT_EQ(one.handles(201), "close and commit");
    EXPECT_EQ(one.argument(1),
              json::parse(R"({"status": 201, "has_effect": true, "headers": {"Content-Type": ["application/json"]}})"));
    EXPECT_EQ(one.query().values[2], "\\x7b7d");
    ASSERT_EQ(one.says("commit", 201, {{"ETag", "\"1\""}}, "5b5d"), "respond 201");
    EXPECT_EQ(one.response().body, "[]");
    EXPECT_EQ(one.response().headers.get("ETag"), "\"1\"");
    one.exchange.finish(one.context());
    EXPECT_THAT(calls, ElementsAre(1));
    EXPECT_THAT(log.events, ElementsAre("started", "stored", "failed"));
}

TEST_F(Closing, AFinalErrorIsUndoneAndStoredWithoutItsHooks) {
    Driven& one = running();
    one.context().on_commit([] { FAIL(); });
    ASSERT_EQ(one.handles(409, {.sqlstates = {"23505"}, .failure = "23505"}), "undo");
    ASSERT_EQ(one.done(), "close");
    EXPECT_EQ(one.argument(1)["undone"], true);
    EXPECT_EQ(one.argument(1)["sqlstates"], json::array({"23505"}));
    ASSERT_EQ(one.says("commit", 409), "commit");
    EXPECT_EQ(one.done(), "respond 409");
    one.exchange.finish(one.context());
}

TEST_F(Closing, APlainProblemCommitsInTheSameRoundTrip) {
    Driven& one = running();
    one.handles(one.context().problem(404, "not_found", "There is no such order."));
    EXPECT_EQ(one.done(), "close and commit");
}

TEST_F(Closing, TheServerCanLeaveTheKeyFree) {
    Driven& one = running();
    one.handles(409);
    one.done();
    EXPECT_EQ(one.says("send"), "respond 409");
    EXPECT_THAT(log.events, ElementsAre("started", "not_stored"));
}

TEST_F(Closing, TheServerCanAskForAnUndoOrANewAttempt) {
    Driven& one = running();
    ASSERT_EQ(one.handles(redirect(307), {.sqlstates = {"40P01"}}), "close");
    ASSERT_EQ(one.says("undo"), "undo");
    ASSERT_EQ(one.done(), "close");
    ASSERT_EQ(one.says("again"), "begin");
    EXPECT_EQ(one.claims(), "handle");
}

TEST_F(Closing, AnErrorThatIsNotFinalNeedsNoServer) {
    EXPECT_EQ(running().handles(429), "respond 429");
    EXPECT_EQ(running().handles(409, {.may_be_temporary = true}), "respond 409");
}

TEST_F(Closing, ARedirectCommitsUnlessTheOperationForbidsIt) {
    EXPECT_EQ(running().handles(redirect(303)), "close and commit");
    operation.redirects = false;
    EXPECT_EQ(running().handles(redirect(303)), "respond 303");
}

TEST_F(Closing, ASuccessAfterAFailedStatementIsA500) {
    EXPECT_EQ(running().handles(201, {.failure = "23505"}), "respond 500");
}

TEST_F(Closing, AFinalErrorAfterATimeoutIsA503) {
    EXPECT_EQ(running().handles(409, {.failure = "57014"}), "respond 503");
}

TEST_F(Closing, ASecretStaysOutOfTheStatement) {
    Driven& one = running();
    one.context().mark_one_time_secret();
    auto response = http::Response::json(201, R"({"id": "01890ebf-d400-7b7c-8f89-000000000077", "token": "s3cret"})");
    response.headers.set("Location", "/s3cret");
    one.handles(response);
    EXPECT_EQ(one.argument(1), json::parse(R"({"status": 201, "secret": true, "headers": {"Location": ""},
                                               "resource_id": "01890ebf-d400-7b7c-8f89-000000000077"})"));
    EXPECT_EQ(one.query().values[2], std::nullopt);
    one.says("commit", 201);
    EXPECT_EQ(one.response().body, response.body);
}

TEST_F(Closing, OnlyABinaryOperationCanRespondWithAnyBytes) {
    http::Response image{200, {}, "\xFF\xD8"};
    image.headers.set("Content-Type", "image/jpeg");
    EXPECT_EQ(running().handles(image), "respond 500");
    EXPECT_EQ(running().handles({200, {}, "<p>"}), "respond 500");
    operation.binary = true;
    EXPECT_EQ(running().handles(image), "close and commit");
}

TEST_F(Closing, ADriverThatHasLostTheClaimOpensAgainAndDoesNotRunTheHandler) {
    Driven& one = running();
    ASSERT_EQ(one.handles(409, {.sqlstates = {"23505"}, .failure = "23505", .is_rolled_back = true}), "begin");
    EXPECT_EQ(one.claims(), "undo");
}

TEST_F(Closing, AHandlerThatUsedAnotherConnectionNeverRunsAgain) {
    Driven& one = running();
    one.handles(201, {.has_statement = false});
    ASSERT_EQ(one.fails("08006"), "begin");
    EXPECT_EQ(one.claims(), "close and commit");
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("ran no statement"), HasSubstr("PostgreSQL was lost")));
}

TEST_F(Closing, ADriverThatSkipsTheHandlerGetsA500) { EXPECT_EQ(running().done(), "respond 500"); }

using Failure = ExchangeTest;

TEST_F(Failure, FollowsTheDecisionsOfAllLibraries) {
    const json decisions = json::parse(std::ifstream(SOURCE_FOLDER "/tests/vectors/decisions.json"))["decisions"];
    ASSERT_FALSE(decisions.empty());
    for (const json& decision : decisions) {
        SCOPED_TRACE(decision["name"]);
        const std::string sqlstate = decision["sqlstate"].is_null() ? "08006" : decision["sqlstate"];
        Driven& one = running();
        int attempts = 1;
        for (; one.fails(sqlstate) == "begin"; ++attempts) {
            EXPECT_GT(std::get<Begin>(one.next).pause.count(), 0);
            one.claims();
        }
        EXPECT_EQ(attempts, decision["attempts"]);
        EXPECT_EQ(one.response().status, decision["status"]);
    }
    EXPECT_THAT(log.details, ::testing::Not(HasSubstr("4111")));
}

TEST_F(Failure, AnExceptionOfTheHandlerIsA500) { EXPECT_EQ(running().throws(std::runtime_error("no")), "respond 500"); }

TEST_F(Failure, NoAttemptBeginsAfterTheDeadline) {
    service = Service({.observer = &log, .deadline = std::chrono::milliseconds(1)});
    Driven& one = running();
    while (Clock::now() < one.exchange.deadline()) {}
    EXPECT_EQ(one.fails("40001"), "respond 503");
}

TEST_F(Failure, AfterALostReplyTheServerSaysThatTheCommitWasOurs) {
    Driven& one = running();
    int calls = 0;
    one.context().on_commit([&] { ++calls; });
    one.handles(201);
    ASSERT_EQ(one.fails("08007"), "begin");
    ASSERT_EQ(one.fails("08006"), "begin");
    one.begins();
    EXPECT_EQ(one.argument(1), json({{"xid", "1"}}));
    ASSERT_EQ(one.says("committed", 201, {{"ETag", "\"1\""}}), "respond 201");
    one.exchange.finish(one.context());
    EXPECT_EQ(calls, 1);
    EXPECT_FALSE(one.response().headers.get("Idempotent-Replay"));
}

TEST_F(Failure, AfterALostReplyAFreeKeyMeansANewRun) {
    Driven& one = running();
    one.handles(201);
    one.fails("08007");
    ASSERT_EQ(one.claims(), "handle");
    one.fails("40001");
    one.begins();
    EXPECT_TRUE(one.argument(1).is_null());
}

TEST_F(Failure, ACommitThatStaysInDoubtAsksForTheSameKeyAndLogsItsHooks) {
    Driven& one = running();
    one.context().on_commit([] { FAIL(); });
    one.handles(201);
    one.fails("08007");
    ASSERT_EQ(one.fails("08001"), "respond 503");
    EXPECT_THAT(one.response().body, HasSubstr("with the same key"));
    one.exchange.finish(one.context());
    EXPECT_THAT(log.details, HasSubstr("on_commit: not called"));
}

TEST_F(Failure, WithoutAKeyALostReplyIsNeverRunAgain) {
    operation.keyed = false;
    Driven& one = started();
    one.done();
    one.handles(201);
    ASSERT_EQ(one.fails("08007"), "respond 500");
    EXPECT_THAT(one.response().body, HasSubstr("outcome_unknown"));
}

using Copies = ExchangeTest;

TEST_F(Copies, WaitInTheirOrderWithoutAConnection) {
    Driven& first = running();
    Driven& second = another();
    Driven& third = another();
    std::vector<int> woken;
    ASSERT_EQ(second.start(), "wait");
    ASSERT_EQ(third.start(), "wait");
    third.exchange.on_turn([&] { woken.push_back(3); });
    first.handles(500);
    second.exchange.on_turn([&] { woken.push_back(2); });
    EXPECT_THAT(woken, ElementsAre(2));
    ASSERT_EQ(second.done(), "begin");
    second.fails("42601");
    EXPECT_THAT(woken, ElementsAre(2, 3));
}

TEST_F(Copies, GetThe409OfTheServerAfterItsLimit) {
    running();
    Driven& copy = started();
    EXPECT_LE(std::get<Wait>(copy.next).until, Clock::now() + std::chrono::milliseconds(250));
    ASSERT_EQ(copy.done(), "respond 409");
    EXPECT_EQ(json::parse(copy.response().body)["type"], "https://example.com/errors#request_in_progress");
    EXPECT_EQ(copy.response().headers.get("Retry-After"), "1");
}

TEST_F(Copies, GetA503AtTheirDeadline) {
    service = Service({.observer = &log, .deadline = std::chrono::milliseconds(1)});
    running();
    Driven& copy = started();
    while (Clock::now() < std::get<Wait>(copy.next).until) {}
    EXPECT_EQ(copy.done(), "respond 503");
}

TEST_F(Copies, OfAnotherUserAreNone) {
    running();
    EXPECT_EQ(another().start(Actor::of("4712")), "begin");
}

class OneStatement : public ExchangeTest {
protected:
    OneStatement() { operation.statement = "INSERT INTO orders DEFAULT VALUES RETURNING 201 AS status, '{}' AS body"; }
};

TEST_F(OneStatement, NeedsOneRoundTrip) {
    Driven& one = started();
    ASSERT_EQ(one.begins(), "open for statement");
    ASSERT_EQ(one.done(), "statement and commit");
    EXPECT_EQ(one.says("commit", 201, json::object(), "7b7d"), "respond 201");
    EXPECT_THAT(log.events, ElementsAre("stored"));
}

TEST_F(OneStatement, GoesTheUsualWayAfterAnError) {
    Driven& one = started();
    one.begins();
    one.done();
    ASSERT_EQ(one.fails("22004"), "begin");
    EXPECT_EQ(one.begins(), "open");
    EXPECT_EQ(one.exchange.context().attempt(), 1);
}

TEST_F(OneStatement, DoesNotWaitForItsFirstRequestTwice) {
    Driven& one = started();
    one.done();
    one.done(schema_row);
    one.done(settings_row("0"));
    EXPECT_EQ(one.fails("22004"), "respond 409");
}

}  // namespace exchange_test
