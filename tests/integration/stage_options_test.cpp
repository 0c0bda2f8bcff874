// The stage: options that are off unless asked for, and prepared statements.
// Run by tests/integration/run.sh.
#include <regex>

#include "manual.hpp"
#include "proxy.hpp"
#include "stage_fixture.hpp"

using Options = StageTest;

TEST_F(Options, AKeyMayBeRequired) {
    operation.key_required = true;
    const Response response = send(request(""), creating());
    EXPECT_EQ(response.status, 400);
    const json error = json::parse(response.body)["errors"][0];
    EXPECT_EQ(error["pointer"], "#header/Idempotency-Key");
    EXPECT_EQ(error["code"], "required");
    EXPECT_EQ(runs, 0);
}

TEST_F(Options, ACorrelationIdIsOneWord) {
    for (const auto& [given, kept] : {std::pair("mine-2", true), std::pair("not one word\r\nX: y", false)}) {
        Request made = request(new_key());
        made.headers.set("Correlation-Id", given);
        EXPECT_EQ(header(send(made, creating()), "Correlation-Id") == given, kept);
    }
}

namespace {

/// On one connection that does not go through a pooler.
class PreparedStatements : public StageTest {
protected:
    PreparedStatements() { use(single); }

    /// A handler that counts the statements that are prepared, then creates.
    [[nodiscard]] Handler counting() {
        return [this](const Request& made, Context& context) {
            const auto counted = context.transaction().execute("SELECT count(*) FROM pg_prepared_statements");
            count = counted[0][0].as<int>();
            return creating()(made, context);
        };
    }

    idempotency::Pool single{database.conninfo(), 1};
    int count = -1;
};

}  // namespace

TEST_F(PreparedStatements, AreOnlyOursByDefault) {
    for (int i = 0; i < 3; ++i) {
        EXPECT_EQ(send(request(new_key()), counting()).status, 201);
    }
    EXPECT_EQ(count, 7);  // BEGIN, schema, settings, open, SAVEPOINT, close, COMMIT
}

TEST_F(PreparedStatements, DoNotKeepTheOldTypeOfAColumn) {
    const Handler writing = [](const Request& made, Context& context) {
        write(context.transaction(), made.body);
        return created();
    };
    for (const std::string& key : {new_key(), std::string()}) {
        database.value("TRUNCATE effects; ALTER TABLE effects ALTER note TYPE real USING 0");
        EXPECT_EQ(send(request("", "1"), writing).status, 201);
        database.value("TRUNCATE effects; ALTER TABLE effects ALTER note TYPE numeric");
        EXPECT_EQ(send(request(key, "1234567.89"), writing).status, 201);
        EXPECT_EQ(database.value("SELECT note FROM effects"), "1234567.89");
    }
}

TEST_F(PreparedStatements, DoNotKeepTheTimeOfTheFirstRequest) {
    const std::string insert = "INSERT INTO effects VALUES ('now'::timestamptz)";
    options.at_begin = [&](Transaction& transaction, const idempotency::Actor&) { transaction.queue(insert); };
    use(single);
    operation.statement = insert + " RETURNING 201 AS status, '{}' AS body";
    for (int i = 0; i < 2; ++i) {
        EXPECT_EQ(send(request(new_key()), {}).status, 201);
        single.run([&](Transaction& transaction) { transaction.execute_and_commit(insert, {}); });
    }
    EXPECT_EQ(database.value("SELECT string_agg(rows::text, ',' ORDER BY note::timestamptz)"
                             " FROM (SELECT note, count(*) AS rows FROM effects GROUP BY note) AS times"),
              "2,1,2,1");
}

TEST_F(PreparedStatements, AreMadeOnceUnlessTurnedOff) {
    single.prepare_all_statements();
    for (int i = 0; i < 3; ++i) {
        EXPECT_EQ(send(request(new_key()), counting()).status, 201);
    }
    EXPECT_EQ(count, 9);  // BEGIN, set_config, schema, settings, open, the two of the handler, close, COMMIT
    idempotency::Pool another(database.conninfo(), 1, {.transaction_pooler = true});
    another.prepare_all_statements();
    use(another);
    EXPECT_EQ(send(request(new_key()), counting()).status, 201);
    EXPECT_EQ(count, 0);
}

TEST_F(PreparedStatements, AreLimitedInNumber) {
    single.prepare_all_statements();
    send(request(new_key()), [&](const Request& made, Context& context) {
        for (int i = 0; i < 300; ++i) {
            EXPECT_EQ(context.transaction().execute("SELECT " + std::to_string(i))[0][0].as<int>(), i);
        }
        return counting()(made, context);
    });
    EXPECT_EQ(count, 256);
}

TEST_F(PreparedStatements, ThatNoLongerFitAreMadeAnew) {
    single.prepare_all_statements();
    const auto after = [&](const std::string& statement) {
        return [&, statement](const Request& made, Context& context) {
            context.transaction().execute(statement);
            return creating()(made, context);
        };
    };
    EXPECT_EQ(send(request(new_key()), after("SELECT * FROM effects")).status, 201);
    database.value("ALTER TABLE effects ADD COLUMN more integer");
    EXPECT_EQ(send(request(new_key()), after("SELECT * FROM effects")).status, 201);
    EXPECT_EQ(send(request(new_key()), after("DEALLOCATE ALL")).status, 201);
    EXPECT_THAT(observer.events(), ::testing::Contains("retried 40001").Times(2));
    EXPECT_EQ(effects(), 3);
}

TEST_F(PreparedStatements, ThatAreForgottenDoNotFillTheServersMemory) {
    single.prepare_all_statements();
    for (int i = 0; i < 40; ++i) {
        send(request(new_key()), [](const Request&, Context& context) {
            for (int j = 0; j < 100; ++j) {
                context.transaction().execute("SELECT " + std::to_string(j));
            }
            raise(context, "0A000");  // looks like a stale plan each time that it is known already, and is none
            return Response{204, {}, ""};
        });
    }
    send(request(new_key()), counting());
    EXPECT_LT(count, 1400);
}

namespace {

/// Row-level security as docs/operating.md#row-level-security has it, for a role that is no superuser.
class AtBegin : public StageTest {
protected:
    AtBegin() {
        // The tests install into public.
        database.value(std::regex_replace(read_manual("example row-level-security"), std::regex("idempotency\\."), ""));
        database.value("CREATE ROLE " + database.name() + " LOGIN; GRANT ALL ON effects TO " + database.name());
        database.value("SELECT idempotency_grant('" + database.name() + "')");
        options.at_begin = [](idempotency::Transaction& transaction, const idempotency::Actor& by) {
            transaction.queue("SELECT set_config('app.principal', $1, true)", {by.principal_id});
        };
        use(as_role);
        send(request(new_key()), creating());
        proxy.round_trips();
    }
    ~AtBegin() override { database.value("DROP OWNED BY " + database.name() + "; DROP ROLE " + database.name()); }

    Proxy proxy{database.conninfo()};
    idempotency::Pool as_role{proxy.conninfo() + " user=" + database.name(), 1};
};

}  // namespace

TEST_F(AtBegin, SetsThePrincipalForRowLevelSecurityInNoRoundTripOfItsOwn) {
    const std::string key = new_key();
    const Response first = send(request(key), creating());
    EXPECT_EQ(first.status, 201) << first.body;
    EXPECT_EQ(proxy.round_trips(), 3);
    expect_same_response(first, send(request(key), creating()));
    actor.principal_id = idempotency::Uuid::parse(database.new_principal());
    EXPECT_EQ(send(request(key), creating()).status, 201) << "a key of another principal";
}

TEST_F(AtBegin, WorksForAnOperationThatIsOneStatement) {
    operation.statement =
        "INSERT INTO effects VALUES ('made') RETURNING 201 AS status, json_build_object('ok', 1) AS body";
    const std::string key = new_key();
    send(request(new_key()), {});
    proxy.round_trips();
    const Response first = send(request(key), {});
    EXPECT_EQ(first.status, 201) << first.body;
    EXPECT_EQ(proxy.round_trips(), 1);
    expect_same_response(first, send(request(key), {}));
}

TEST_F(AtBegin, WorksForAHandlerInSteps) {
    operation.in_steps = true;
    const Handler handler = [](const Request&, Context& context) {
        const std::string page = context.step("write", [](idempotency::Transaction& transaction) {
            const auto rows = transaction.execute("INSERT INTO effects VALUES ('/thanks') RETURNING note");
            return "[\"" + rows[0][0].as<std::string>() + "\"]";
        });
        Response redirect{303, {}, ""};
        redirect.headers.set("Location", json::parse(page)[0]);
        return redirect;
    };
    send(request(new_key()), handler);  // the stage asks once for the schema
    proxy.round_trips();
    const std::string key = new_key();
    const Response first = send(request(key), handler);
    EXPECT_EQ(first.status, 303) << first.body;
    EXPECT_EQ(proxy.round_trips(), 7) << "two to look the request up, three for the step, two for the end";
    expect_same_response(first, send(request(key), handler));
}

TEST_F(AtBegin, WorksWithoutAKey) {
    std::string principal;
    send(request(""), [&](const Request&, Context& context) {
        principal = context.transaction().execute("SELECT current_setting('app.principal')")[0][0].as<std::string>();
        return Response{204, {}, ""};
    });
    EXPECT_EQ(principal, actor.principal_id->to_string());
}

namespace {

/// A program that names its user in at_begin, with the id that its own tables have.
class OwnPrincipal : public StageTest {
protected:
    OwnPrincipal() {
        database.value("ALTER TABLE effects ALTER note SET DEFAULT current_setting('app.principal')");
        queue_at_begin("SELECT set_config('app.principal', '4711', true)", pool);
    }

    void queue_at_begin(const char* sql, idempotency::Pool& source) {
        options.at_begin = [sql](Transaction& transaction, const idempotency::Actor&) { transaction.queue(sql); };
        use(source);
    }

    static Response insert(const Request&, Context& context) {
        context.transaction().execute("INSERT INTO effects DEFAULT VALUES");
        return created();
    }
};

}  // namespace

TEST_F(OwnPrincipal, IsTheSameWithAndWithoutAKey) {
    send(request(""), insert);
    send(request(new_key()), insert);
    EXPECT_EQ(notes(), "4711,4711");
}

TEST_F(OwnPrincipal, StaysInAStep) {
    operation.in_steps = true;
    send(request(new_key()), [](const Request&, Context& context) {
        return Response::json(201, context.step("write", [](Transaction& transaction) {
            transaction.execute("INSERT INTO effects DEFAULT VALUES");
            return "{}";
        }));
    });
    EXPECT_EQ(notes(), "4711");
}

TEST_F(OwnPrincipal, StaysInAnOperationThatIsOneStatement) {
    operation.statement = "INSERT INTO effects DEFAULT VALUES RETURNING 201 AS status, '{}' AS body";
    send(request(new_key()), {});
    EXPECT_EQ(notes(), "4711");
}

TEST_F(OwnPrincipal, IsThatOfTheKeyIfAtBeginSetsNone) {
    idempotency::Pool with_default(database.conninfo() + " options=-capp.principal=nobody", 1);
    for (idempotency::Pool* const source : {&pool, &with_default}) {
        queue_at_begin("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", *source);
        send(request(new_key()), insert);
    }
    EXPECT_EQ(notes(), actor.principal_id->to_string() + ',' + actor.principal_id->to_string());
}

TEST_F(Options, TheHeaderCanHaveAnotherName) {
    options.header = "X-Request-Key";
    use(pool);
    Request renamed = request("");
    renamed.headers.add(stage->header(), new_key());
    const Response first = send(renamed, creating());
    expect_same_response(first, send(renamed, creating()));
    send(request(new_key()), creating());
    EXPECT_EQ(keys(), 1) << "Idempotency-Key is not read";
}

TEST_F(Options, AGuestHasThePrincipalAndTheDerivedKeysOfTheServer) {
    options.create_principals = true;
    use(pool);
    const Handler handler = [](const Request&, Context& context) {
        write(context.transaction(), context.actor().principal_id->to_string() + context.key("charge").to_string());
        return created();
    };
    for (const std::optional<std::string_view> tenant : {std::optional<std::string_view>(), {"shop"}, {""}, {"\xFF"}}) {
        actor = idempotency::Actor::guest("cookie", tenant);
        EXPECT_EQ(send(request(new_key()), handler).status, 201);
    }
    EXPECT_EQ(
        database.value("SELECT count(DISTINCT principal_id) FROM idempotency_keys, effects"
                       " WHERE note = concat(principal_id, idempotency_key(principal_id::text, key::text, 'charge'))"),
        "4");
}

TEST_F(Options, EachGuestHasItsOwnSteps) {
    options.create_principals = true;
    use(pool);
    operation.in_steps = true;
    const std::string key = new_key();
    for (const std::string guest : {"a", "b", "a"}) {
        actor = idempotency::Actor::guest(guest);
        send(request(key), [&](const Request&, Context& context) {
            context.step("write", [&](Transaction& transaction) {
                write(transaction, guest);
                return "";
            });
            return context.problem(503, "bank_is_down", "A test.");
        });
    }
    EXPECT_EQ(notes(), "a,b");
}

TEST_F(Options, AtBeginCanChooseTheIsolationLevel) {
    options.at_begin = [](idempotency::Transaction& transaction, const idempotency::Actor&) {
        transaction.queue("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
    };
    use(pool);
    for (const std::string& key : {std::string(), new_key()}) {
        const Response response = send(request(key), [](const Request&, Context& context) {
            const auto level =
                context.transaction().execute("SELECT to_json(current_setting('transaction_isolation'))");
            return Response::json(200, level[0][0].as<std::string>());
        });
        EXPECT_EQ(response.body, "\"serializable\"");
    }
}
