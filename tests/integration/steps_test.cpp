// Handlers in steps: they hold no connection while a bank thinks, and charge a card once, wherever a request ends.
// Run by tests/integration/run.sh.
#include <barrier>
#include <future>
#include <map>
#include <thread>

#include "ends_before.hpp"
#include "proxy.hpp"
#include "stage_fixture.hpp"

namespace {

/// A payment provider that gives one result per key.
class Bank {
public:
    std::string charge(const idempotency::Uuid& key) {
        ++calls;
        while_it_thinks();
        const std::scoped_lock lock(mutex_);
        return charges_.emplace(key, "charge " + std::to_string(charges_.size() + 1)).first->second;
    }
    [[nodiscard]] std::size_t charges() const { return charges_.size(); }

    std::function<void()> while_it_thinks = [] {};
    std::atomic<int> calls{0};

private:
    std::mutex mutex_;
    std::map<idempotency::Uuid, std::string> charges_;
};

class Steps : public StageTest {
protected:
    Steps() {
        database.value("CREATE TABLE payments (id uuid PRIMARY KEY, charge text)");
        operation = {.action = "payments.create", .in_steps = true};
        use(only_one);
    }

    /// Reserves a payment, charges the card, and notes the charge.
    [[nodiscard]] Handler paying() {
        return [this](const Request&, Context& context) {
            context.step("reserve", [&](Transaction& transaction) {
                transaction.execute("INSERT INTO payments VALUES ($1) ON CONFLICT DO NOTHING",
                                    {context.key("payment")});
                return "";
            });
            const std::string charge = bank.charge(context.key("charge"));
            const std::string payment = context.step("finish", [&](Transaction& transaction) {
                const auto paid =
                    transaction.execute("UPDATE payments SET charge = $2 WHERE id = $1 RETURNING to_json(payments)",
                                        {context.key("payment"), charge});
                return paid[0][0].as<std::string>();
            });
            return Response::json(201, payment);
        };
    }

    /// Another stage has its own queues, as that of another process has.
    Response send_to_other_process(const Request& made, const Handler& handler) {
        const auto authenticate = [this](const Request&) { return actor; };
        return idempotency::Stage(pool, options).handle(operation, authenticate, made, handler);
    }

    /// A handler with one step, which writes an effect, and this response.
    [[nodiscard]] static Handler writing_then(std::function<Response(Context&)> respond) {
        return [respond = std::move(respond)](const Request&, Context& context) {
            context.step("write", [](Transaction& transaction) {
                transaction.execute("INSERT INTO effects VALUES ('written')");
                return "";
            });
            return respond(context);
        };
    }

    void expect_payments(std::size_t count) const {
        EXPECT_EQ(database.value("SELECT count(DISTINCT charge) || ' of ' || count(*) FROM payments"),
                  std::to_string(count) + " of " + std::to_string(count));
        EXPECT_EQ(bank.charges(), count);
    }

    idempotency::Pool only_one{database.conninfo(), 1, {.lock_timeout = std::chrono::milliseconds(100)}};
    Bank bank;
};

}  // namespace

TEST_F(Steps, HoldNoConnectionBetweenThem) {
    bank.while_it_thinks = [&] {
        const auto authenticate = [this](const Request&) { return actor; };
        const Response other =
            stage->handle({.action = "orders.create", .keyed = true}, authenticate, request(new_key()), creating());
        EXPECT_EQ(other.status, 201) << other.body;
    };
    const std::string key = new_key();
    const Response first = send(request(key), paying());
    EXPECT_EQ(first.status, 201) << first.body;
    expect_same_response(first, send(request(key), paying()));
    EXPECT_EQ(bank.calls, 1);
    expect_payments(1);
    EXPECT_THAT(observer.events(),
                ::testing::ElementsAre("started", "started", "stored 201", "stored 201", "replayed 201"));
}

TEST_F(Steps, OfACopyWaitForTheirTurnInTheSameProcess) {
    const std::string key = new_key();
    bank.while_it_thinks = [&] {
        if (bank.calls == 1) {
            EXPECT_EQ(code(send(request(key), paying())), "request_in_progress");
        }
    };
    const Response first = send(request(key), paying());
    expect_same_response(first, send(request(key), paying()));
    EXPECT_EQ(bank.calls, 1);
    expect_payments(1);
}

TEST_F(Steps, OfCopiesInSeveralProcessesChargeOnceAndAllGetTheFirstResponse) {
    std::barrier all(3);
    bank.while_it_thinks = [&] { all.arrive_and_wait(); };
    const std::string key = new_key();
    std::vector<std::future<Response>> copies;
    for (int i = 0; i < 3; ++i) {
        copies.push_back(std::async(std::launch::async, [&] { return send_to_other_process(request(key), paying()); }));
    }
    int replays = 0;
    std::set<std::string> bodies;
    for (auto& copy : copies) {
        const Response response = copy.get();
        EXPECT_EQ(response.status, 201);
        bodies.insert(response.body);
        replays += header(response, "Idempotent-Replay") == "true" ? 1 : 0;
    }
    EXPECT_EQ(bodies.size(), 1U);
    EXPECT_EQ(replays, 2);
    EXPECT_EQ(bank.calls, 3);
    expect_payments(1);
}

TEST_F(Steps, GoOnAfterTheConnectionIsCutAnywhere) {
    Proxy proxy(database.conninfo());
    idempotency::Pool cut_off(proxy.conninfo(), 1);
    use(cut_off);
    EXPECT_EQ(send(request(new_key()), paying()).status, 201);  // connects
    std::size_t payments = 1;
    for (const Proxy::Direction direction : {Proxy::Direction::to_server, Proxy::Direction::to_client}) {
        bool cut = true;
        for (int message = 1; cut; message += 3) {  // each one would take 15 seconds
            SCOPED_TRACE(message);
            const std::string key = new_key();
            proxy.cut_at(direction, message);
            const Response first = send(request(key), paying());
            ASSERT_EQ(first.status, 201) << first.body;
            cut = proxy.cut();
            proxy.cut_at(direction, 0);
            EXPECT_EQ(send(request(key), paying()).body, first.body);
            expect_payments(++payments);
        }
    }
    EXPECT_THAT(observer.events(), ::testing::Contains("in_doubt"));
}

TEST_F(Steps, RefuseAnotherBodyBeforeTheCharge) {
    const std::string key = new_key();
    const auto expect_refused = [&] {
        const Response other = send_to_other_process(request(key, "{}"), paying());
        EXPECT_EQ(other.status, 422);
        EXPECT_EQ(code(other), "idempotency_key_reuse");
        EXPECT_EQ(bank.calls, 1);
    };
    bank.while_it_thinks = expect_refused;
    EXPECT_EQ(send(request(key), paying()).status, 201);
    expect_refused();
    EXPECT_THAT(observer.events(), ::testing::Contains("refused 422 idempotency_key_reuse").Times(2));
}

TEST_F(Steps, StoreNoFailureOfAProvider) {
    const std::string key = new_key();
    bank.while_it_thinks = [] { throw std::runtime_error("timeout"); };
    EXPECT_EQ(send(request(key), paying()).status, 500);
    bank.while_it_thinks = [] {};
    for (const int status : {429, 502, 503}) {
        const Handler passing_on = writing_then([=](Context& context) { return context.problem(status, "bank", ""); });
        EXPECT_EQ(send(request(key), passing_on).status, status);
    }
    EXPECT_EQ(effects(), 1);
    EXPECT_EQ(send(request(key), paying()).status, 201);
    expect_payments(1);
}

TEST_F(Steps, StoreARedirectIfAStepHasRun) {
    const auto redirect = [](Context&) {
        Response response{303, {}, ""};
        response.headers.set("Location", "/thanks");
        return response;
    };
    const std::string key = new_key();
    const Response first = send(request(key), writing_then(redirect));
    EXPECT_EQ(first.status, 303);
    expect_same_response(first, send(request(key), paying()));
    const std::string not_used = new_key();
    send(request(not_used), [&](const Request&, Context& context) { return redirect(context); });
    EXPECT_EQ(send(request(not_used), paying()).status, 201);
}

TEST_F(Steps, MakeOnePaymentIfTheKeysHaveExpired) {
    const std::string key = new_key();
    send(request(key), paying());
    database.value("UPDATE idempotency_keys SET expires_at = now()");
    EXPECT_EQ(send(request(key), paying()).status, 201);
    EXPECT_EQ(bank.calls, 2);
    expect_payments(1);
}

TEST_F(Steps, NeedAKeyAndAPrincipal) {
    EXPECT_EQ(send(request(""), paying()).status, 400);
    actor.principal_id = idempotency::Uuid::parse(new_key());
    EXPECT_EQ(code(send(request(new_key()), paying())), "unknown_principal");
    actor.principal_id.reset();
    EXPECT_EQ(send(request(new_key()), paying()).status, 500);
    EXPECT_THAT(observer.events(), ::testing::Contains(::testing::HasSubstr("needs a principal")));
    expect_payments(0);
}

TEST_F(Steps, HaveKeysAndResultsThatOtherLanguagesFind) {
    const std::string key = new_key();
    std::string first;
    const Handler handler = [&](const Request&, Context& context) {
        const std::string result = context.step("reserve", [](Transaction&) { return R"({"b":1.0,"a":[ ]})"; });
        EXPECT_EQ(result, R"({"a": [], "b": 1.0})");
        return Response{first.empty() ? 500 : 204, {}, first = result};
    };
    send(request(key), handler);
    EXPECT_EQ(send(request(key), handler).status, 204) << "and it got the same result";
    EXPECT_EQ(database.value("SELECT count(*) FROM idempotency_keys AS step JOIN idempotency_keys AS request"
                             " USING (principal_id, request_sha256) WHERE request.key = '" +
                             key + "' AND step.response_status = 200 AND step.key = idempotency_key('" +
                             actor.principal_id->to_string() + "', '" + key + "', 'step reserve')"),
              "1");
}

TEST_F(Steps, RunAgainAfterAConflictAndTheHandlerDoesNot) {
    int attempts = 0;
    const Response response = send(request(new_key()), [&](const Request&, Context& context) {
        ++runs;
        context.step("reserve", [&](Transaction& transaction) {
            transaction.execute("INSERT INTO effects VALUES ('reserved')");
            if (++attempts < 3) {
                const std::string conflict = "DO $$ BEGIN RAISE SQLSTATE '40P01'; END $$";
                if (attempts == 1) {
                    transaction.execute(conflict);
                }
                EXPECT_THROW(transaction.execute(conflict), idempotency::Error);
            }
            return "";
        });
        return Response{204, {}, ""};
    });
    EXPECT_EQ(response.status, 204);
    EXPECT_EQ(runs, 1);
    EXPECT_EQ(attempts, 3);
    EXPECT_EQ(effects(), 1);
}

TEST_F(Steps, ThatAreRunningElsewhereAre409) {
    const std::string key = new_key();
    const std::string principal = actor.principal_id->to_string();
    pool.run([&](Transaction& transaction) {
        transaction.execute(
            "SELECT idempotency_save_final($1::text::uuid, idempotency_key($1::text, $2, 'step reserve'), 'x', "
            "sha256(''), 404)",
            {principal, key});
        const EndsBefore wait_timeout(std::chrono::seconds(10));
        const Response response = send(request(key), paying());
        EXPECT_EQ(response.status, 409);
        EXPECT_EQ(code(response), "request_in_progress");
        EXPECT_EQ(header(response, "Retry-After"), "1");
        EXPECT_EQ(bank.calls, 0);
    });
}

TEST_F(Steps, ThatTheServerRefusedEndTheRequestAlsoIfTheHandlerCatchesEverything) {
    const Handler careless = [&](const Request& made, Context& context) {
        try {
            return paying()(made, context);
        } catch (...) {
            return context.problem(409, "payment_failed", "It did not work.");
        }
    };
    const std::string key = new_key();
    bank.while_it_thinks = [&] {
        EXPECT_EQ(code(send_to_other_process(request(key, "{}"), careless)), "idempotency_key_reuse");
    };
    EXPECT_EQ(send(request(key), careless).status, 201);

    database.value("INSERT INTO payments VALUES (gen_random_uuid())");
    pool.run([&](Transaction& transaction) {
        transaction.execute("LOCK TABLE payments");
        const Response busy = send(request(new_key()), careless);
        EXPECT_EQ(busy.status, 503);
        EXPECT_THAT(busy.body, ::testing::Not(::testing::HasSubstr("Nothing was changed")));
    });
}

TEST_F(Steps, CanFailAndTheHandlerDecides) {
    database.value("CREATE UNIQUE INDEX ON effects (note)");
    const Handler handler = [&](const Request& made, Context& context) {
        try {
            return writing_then([](Context&) { return Response{204, {}, ""}; })(made, context);
        } catch (const idempotency::Error& error) {
            return error.sqlstate() == error.unique_violation ? context.problem(409, "taken", "Somebody has it.")
                                                              : throw;
        }
    };
    EXPECT_EQ(send(request(new_key()), handler).status, 204);
    const std::string key = new_key();
    const Response refused = send(request(key), handler);
    EXPECT_EQ(code(refused), "taken");
    expect_same_response(refused, send(request(key), handler));
}

TEST_F(Steps, HaveTheDeadlineEachAndTheBankHasNone) {
    idempotency::Pool patient(database.conninfo(), 1, {.lock_timeout = std::chrono::milliseconds(0)});
    bank.while_it_thinks = [&] { std::this_thread::sleep_for(options.deadline); };
    EXPECT_EQ(status_with_enough_time(patient, [&] { return send(request(new_key()), paying()); }), 201);
    pool.run([&](Transaction& transaction) {
        transaction.execute("LOCK TABLE payments");
        EXPECT_EQ(send(request(new_key()), paying()).status, 503);
    });
}

TEST_F(Steps, CallOnCommitOnceTheResponseIsStored) {
    std::string stored;
    const std::string key = new_key();
    const Handler handler = writing_then([&](Context& context) {
        context.on_commit([&] {
            stored += database.value("SELECT response_status FROM idempotency_keys WHERE key = '" + key + "'");
        });
        return Response{204, {}, ""};
    });
    send(request(key), handler);
    send(request(key), handler);
    EXPECT_EQ(stored, "204");
}

TEST_F(Steps, AndTransactionsSayWhereTheyBelong) {
    const Handler without_step = [](const Request&, Context& context) {
        context.transaction().execute("SELECT 1");
        return Response{204, {}, ""};
    };
    EXPECT_EQ(send(request(new_key()), without_step).status, 500);
    operation = {.action = "payments.create", .keyed = true};
    EXPECT_EQ(send(request(new_key()), paying()).status, 500);
    EXPECT_THAT(observer.events(), ::testing::IsSupersetOf({::testing::HasSubstr("only in its steps"),
                                                            ::testing::HasSubstr("set Operation::in_steps")}));
}

TEST_F(Steps, WithTheSameNameEndTheRequestEvenIfTheHandlerCatchesThat) {
    const Response response = send(request(new_key()), [](const Request&, Context& context) {
        for (const char* item : {"a", "b"}) {
            try {
                context.step("book", [&](Transaction& transaction) { return write(transaction, item), ""; });
            } catch (const std::exception&) {
                continue;
            }
        }
        return created();
    });
    EXPECT_EQ(response.status, 500);
    EXPECT_EQ(logged("two steps have the same name"), 1);
}

TEST_F(Steps, ThatFailedCanRunAgainUnderTheirName) {
    const Response response = send(request(new_key()), [](const Request& made, Context& context) {
        const auto failing = [](Transaction&) -> std::string { throw std::runtime_error("taken"); };
        EXPECT_THROW(context.step("write", failing), std::runtime_error);
        return writing_then([](Context&) { return created(); })(made, context);
    });
    EXPECT_EQ(response.status, 201);
    EXPECT_EQ(effects(), 1);
}

TEST_F(Steps, DoNotRunAfterOneWasRefused) {
    const Handler shipping = [](const Request&, Context& context) {
        try {
            context.step("ship", [](Transaction& transaction) {
                transaction.execute("SELECT FROM payments");
                write(transaction, "shipped");
                return "";
            });
        } catch (const idempotency::Error&) {
            context.step("refund", [](Transaction& transaction) { return write(transaction, "refunded"), ""; });
            return context.problem(409, "not_shipped", "You have your money back.");
        }
        return created();
    };
    const std::string key = new_key();
    pool.run([&](Transaction& transaction) {
        transaction.execute("LOCK TABLE payments");
        EXPECT_EQ(send(request(key), shipping).status, 503);
    });
    EXPECT_EQ(send(request(key), shipping).status, 201);
    EXPECT_EQ(notes(), "shipped");
}
