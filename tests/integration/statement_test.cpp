// Operations that are one SQL statement: the same rules as for handlers, in one round trip.
// Run by tests/integration/run.sh against a real server, through a proxy that counts and cuts.
#include "proxy.hpp"
#include "stage_fixture.hpp"

namespace {

class StatementTest : public StageTest {
protected:
    StatementTest() {
        use(one_connection);
        database.value("CREATE TABLE parcels (sku text NOT NULL, owner uuid)");
        // Sold out: an error, although it has written something.
        operation.statement =
            "INSERT INTO parcels SELECT body ->> 'sku', principal_id FROM request RETURNING"
            " CASE sku WHEN 'sold out' THEN 409 ELSE 201 END AS status,"
            " json_build_object('sku', sku, 'version', 1) AS body, sku = 'secret' AS one_time_secret";
        send(new_key(), "warm");
        database.value("DELETE FROM parcels; DELETE FROM idempotency_keys");
        proxy.round_trips();
    }

    Response send(const std::string& key, const std::string& sku) {
        return StageTest::send(request(key, R"({"sku":")" + sku + "\"}"), {});
    }
    [[nodiscard]] std::string parcels() const { return database.value("SELECT count(*) FROM parcels"); }

    Proxy proxy{database.conninfo()};
    idempotency::Pool one_connection{proxy.conninfo(), 1};
};

}  // namespace

using Statement = StatementTest;

TEST_F(Statement, OfANewRequestTakesOneRoundTrip) {
    const std::string key = new_key();
    const Response first = send(key, "A-1");
    EXPECT_EQ(proxy.round_trips(), 1);
    EXPECT_EQ(first.status, 201);
    EXPECT_EQ(first.body, R"({"sku": "A-1", "version": 1})");
    EXPECT_EQ(first.headers.get("ETag"), "\"1\"");
    expect_same_response(first, send(key, "A-1"));
    EXPECT_EQ(send(key, "B-2").status, 422);
    EXPECT_EQ(parcels(), "1");
}

TEST_F(Statement, WithAFinalErrorLeavesNoEffect) {
    const std::string key = new_key();
    const Response first = send(key, "sold out");
    EXPECT_EQ(first.status, 409);
    expect_same_response(first, send(key, "sold out"));
    EXPECT_EQ(parcels(), "0");
}

TEST_F(Statement, WithoutARowLeavesNoEffectEither) {
    database.value(
        "CREATE FUNCTION make() RETURNS SETOF integer LANGUAGE sql AS 'INSERT INTO parcels VALUES (''A-1''); SELECT 1 WHERE false'");
    operation.statement = "SELECT 201 AS status, NULL::json AS body FROM make()";
    const std::string key = new_key();
    const Response first = send(key, "A-1");
    EXPECT_EQ(first.status, 404);
    EXPECT_EQ(code(first), "not_found");
    expect_same_response(first, send(key, "A-1"));
    EXPECT_EQ(send("", "A-1").status, 404) << "without a key";
    EXPECT_EQ(parcels(), "0");
}

TEST_F(Statement, CanEndWithASemicolonOrAComment) {
    for (const char* end : {";", " -- done", "; -- done", "; /* done; /* ( */ */ ", " ;\n--"}) {
        operation.statement =
            "SELECT 200 AS status, to_json(';--'::text || $$;--$$ || E'\\';--') AS body" + std::string(end);
        const Response response = send(new_key(), "A-1");
        EXPECT_EQ(response.status, 200) << end << response.body;
        EXPECT_EQ(response.body, R"(";--;--';--")");
    }
}

TEST_F(Statement, CanWriteInAWithOfItsOwn) {
    for (const char* statement :
         {"WITH made AS (INSERT INTO parcels SELECT body ->> 'sku' FROM request RETURNING sku)"
          " SELECT 201 AS status, to_json(sku) AS body FROM made",
          "-- two tables\nwith recursive one (sku) as (select 'B-2' union all select sku from one where false),\n"
          " update as (insert into parcels select sku from one)\n"
          " insert into parcels select body ->> 'sku' from request returning 201 as status, to_json(sku) as body"}) {
        operation.statement = statement;
        const std::string key = new_key();
        const Response first = send(key, "A-1");
        EXPECT_EQ(first.status, 201) << first.body;
        EXPECT_EQ(first.body, "\"A-1\"");
        expect_same_response(first, send(key, "A-1"));
    }
    EXPECT_EQ(parcels(), "3");
}

TEST_F(Statement, BlamesTheRequestOnlyForItsOwnValues) {
    const auto status_of = [&](const std::string& body, const std::string& sent) {
        operation.statement = "SELECT 200 AS status, to_json(" + body + ") AS body FROM request";
        return StageTest::send(request(new_key(), sent), {}).status;
    };
    const std::string sku_as_number = "(body ->> 'sku')::integer";
    EXPECT_EQ(status_of(sku_as_number, R"({"sku":"x"})"), 400);
    EXPECT_EQ(status_of(sku_as_number, R"({"sku":"\u00e9"})"), 400);
    EXPECT_EQ(status_of(sku_as_number, R"({"sku":99999999999})"), 400);
    EXPECT_EQ(status_of("1 / (SELECT count(*) FROM parcels)", "{}"), 500);
    database.value("INSERT INTO parcels VALUES ('ours')");
    EXPECT_EQ(status_of("(SELECT sku::integer FROM parcels)", "{}"), 500);
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys"), "0") << "they can all be corrected";
}

TEST_F(Statement, RefusesABodyInAnotherEncoding) {
    const auto status_of = [&](const std::string& source, const std::string& sent) {
        operation.statement = "SELECT 200 AS status, to_json(count(*)) AS body FROM request, " + source;
        return StageTest::send(request(new_key(), sent), {}).status;
    };
    EXPECT_EQ(status_of("json_populate_record(NULL::parcels, body)", "{\"sku\":\"caf\xe9\"}"), 400);
    EXPECT_EQ(status_of("convert_to(body ->> 'sku', 'LATIN1')", R"({"sku":"\u20ac"})"), 400);
    // Here the statement is wrong, not the request.
    for (const char* sent : {"{}", "", R"([{"sku":"A"}])"}) {
        EXPECT_EQ(status_of("date_trunc('fortnight', now())", sent), 500) << sent;
    }
}

TEST_F(Statement, OfARetryMayFailBecauseOfTheFirstOne) {
    database.value("CREATE UNIQUE INDEX ON parcels (sku)");
    const std::string key = new_key();
    const Response first = send(key, "A-1");
    expect_same_response(first, send(key, "A-1"));
    EXPECT_EQ(send(new_key(), "A-1").status, 500);
}

TEST_F(Statement, LeavesNothingIfItFailsAtTheEnd) {
    database.value("ALTER TABLE parcels ADD UNIQUE (sku) DEFERRABLE INITIALLY DEFERRED");
    EXPECT_EQ(send(new_key(), "A-1").status, 201);
    EXPECT_EQ(send(new_key(), "A-1").status, 500);
    EXPECT_EQ(parcels(), "1");
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys"), "1");
}

TEST_F(Statement, DoesNotStoreASecret) {
    const std::string key = new_key();
    EXPECT_EQ(send(key, "secret").body, R"({"sku" : "secret", "version" : 1})");
    EXPECT_EQ(send(key, "secret").status, 409);
    EXPECT_EQ(database.value("SELECT response_body FROM idempotency_keys"), R"({"one_time_secret": true})");
}

TEST_F(Statement, RefusesABodyThatIsNotJson) {
    EXPECT_EQ(StageTest::send(request(new_key(), "{"), {}).status, 400);
    EXPECT_EQ(StageTest::send(request(new_key(), ""), {}).status, 500) << "NULL in a column that must not be null";
}

TEST_F(Statement, WorksWithoutAKey) {
    operation.key_required = false;
    EXPECT_EQ(send("", "A-1").status, 201);
    EXPECT_EQ(send("", "sold out").status, 409);
    EXPECT_EQ(parcels(), "1");
}

TEST_F(Statement, HasOneEffectIfTheConnectionIsCutAtAnyMessage) {
    for (const Proxy::Direction direction : {Proxy::Direction::to_server, Proxy::Direction::to_client}) {
        bool cut = true;
        for (int message = 1; cut; ++message) {
            SCOPED_TRACE(message);
            const std::string key = new_key();
            const std::string sku = std::to_string(message) + (direction == Proxy::Direction::to_server ? "s" : "c");
            proxy.cut_at(direction, message);
            EXPECT_EQ(send(key, sku).status, 201);
            cut = proxy.cut();
            proxy.cut_at(direction, 0);
            EXPECT_EQ(database.value("SELECT count(*) FROM parcels WHERE sku = '" + sku + "'"), "1");
        }
    }
}
