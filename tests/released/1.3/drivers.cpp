// Runs what version 1.3 added to the C++ library: the options of an operation, inner transactions, the driver for
// libpqxx, and a driver of one's own. Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <libpq-fe.h>

#include <cassert>
#include <idempotency/adapters/libpqxx.hpp>
#include <idempotency/blocking.hpp>
#include <idempotency/stage.hpp>
#include <stdexcept>

using namespace idempotency;

namespace {

http::Request request_with(const std::string& key, const std::string& target = "/orders",
                           const std::string& body = "{}") {
    http::Request request{"POST", target, {}, body};
    request.headers.add("Idempotency-Key", "01890a5d-ac96-7b7c-8f89-37c3d0a6c00" + key);
    return request;
}

bool is_replay(const http::Response& response) { return response.headers.get("Idempotent-Replay") == "true"; }

Authenticate sent_by(const Actor& actor) {
    return [actor](const http::Request&) -> std::variant<Actor, Problem> { return actor; };
}

void an_operation_has_rules_and_an_actor_has_a_tenant(const Stage& stage) {
    const std::string image("\x89\0\xff", 3);
    const Operation draw{.action = "images.create",
                         .keyed = true,
                         .ttl = std::chrono::hours(48),
                         .ignored_fields = {"/sent_at"},
                         .allows_query = true,
                         .binary = true};
    const Handler handler = [&](const http::Request&, Context& context) {
        context.transaction().execute("INSERT INTO effects VALUES ('image')");
        http::Response response{200, {}, image};
        response.headers.add("Content-Type", "image/png");
        return response;
    };
    const auto send = [&](const Actor& actor, const std::string& body) {
        return stage.handle(draw, sent_by(actor), request_with("1", "/images?size=2", body), handler);
    };
    assert(send(Actor::of("4711", "a"), R"({"sent_at": 1})").body == image);
    const http::Response retry = send(Actor::of("4711", "a"), R"({"sent_at": 2})");
    assert(is_replay(retry) && retry.body == image);
    assert(!is_replay(send(Actor::of("4711", "b"), R"({"sent_at": 1})")));
}

void an_inner_transaction_is_a_savepoint(const Stage& stage) {
    const Handler handler = [](const http::Request&, Context& context) {
        context.transaction().execute("INSERT INTO effects VALUES ('outer')");
        try {
            Transaction inner = Transaction::begin(context.transaction().native_handle());
            inner.execute("INSERT INTO effects VALUES ('undone')");
            inner.execute("SELECT 1 / 0");
            inner.commit();
        } catch (const Error& error) {
            assert(error.sqlstate() == "22012");
        }
        return http::Response::json(201, "{}");
    };
    const Operation create{.action = "orders.create", .keyed = true};
    assert(stage.handle(create, sent_by(Actor::of("4711")), request_with("2"), handler).status == 201);
}

void libpqxx_has_steps_hooks_and_derived_keys() {
    libpqxx::Options options{.protocol = {.tx_retry_max = 2, .create_principals = true}};
    options.local_settings.emplace_back("app.tenant");
    const libpqxx::Database database([] { return std::make_unique<pqxx::connection>(); }, options);
    int mails = 0;
    bool bank_is_down = true;
    const auto handler = [&] {
        const std::string charge = database.context().step("reserve", [&] {
            const auto connection = database.borrow();
            libpqxx::Work work(*connection);
            work.exec("INSERT INTO effects VALUES ('reserve')");
            work.commit();
            database.context().on_commit([&] { ++mails; });
            return '"' + database.context().key("charge").to_string() + '"';
        });
        if (bank_is_down) {
            throw std::runtime_error("the bank is down");
        }
        database.context().mark_one_time_secret();
        return http::Response::json(201, charge);
    };
    const Operation pay{.action = "payments.create", .in_steps = true};
    const auto send = [&] { return database.handle(pay, Actor::of("4711"), request_with("3"), handler); };
    assert(send().status == 500);
    bank_is_down = false;
    assert(send().body == R"("223af17f-6990-8bc8-9cb1-0777ca3c7560")" && mails == 1);
    assert(send().status == 409);
}

/// The least that a driver has to do.
class OwnDriver final : public protocol::BlockingDriver {
public:
    explicit OwnDriver(protocol::Exchange& exchange) : exchange_(exchange) {}

    void begin() override { run("BEGIN"); }
    void end() noexcept override { run("ROLLBACK"); }
    void commit() override { run("COMMIT"); }
    void command(protocol::Command command) override { run(command.sql, command.values); }

    protocol::Values query(protocol::Query query) override {
        protocol::Values row = run(query.sql, query.values);
        if (query.commits) {
            commit();
        }
        return row;
    }

    protocol::Next handle(protocol::Handle) override {
        run("INSERT INTO effects VALUES ('own')");
        return exchange_.handled(http::Response::json(201, "{}"), exchange_.context(), {.has_statement = true});
    }

private:
    protocol::Values run(const std::string& sql, const protocol::Values& values = {}) {
        std::vector<const char*> texts;
        for (const auto& value : values) {
            texts.push_back(value ? value->c_str() : nullptr);
        }
        PGresult* const result = PQexecParams(connection_.get(), sql.c_str(), static_cast<int>(texts.size()), nullptr,
                                              texts.data(), nullptr, nullptr, 0);
        assert(PQresultStatus(result) != PGRES_FATAL_ERROR);
        protocol::Values row(PQntuples(result) == 0 ? 0 : PQnfields(result));
        for (int column = 0; column < static_cast<int>(row.size()); ++column) {
            if (PQgetisnull(result, 0, column) == 0) {
                row[column] = PQgetvalue(result, 0, column);
            }
        }
        PQclear(result);
        return row;
    }

    protocol::Exchange& exchange_;
    std::unique_ptr<PGconn, decltype(&PQfinish)> connection_{PQconnectdb(""), PQfinish};
};

void a_driver_of_ones_own_follows_an_exchange() {
    const protocol::Service service;
    const Operation create{.action = "orders.create", .keyed = true};
    const http::Request request = request_with("4");
    for (const bool is_retry : {false, true}) {
        protocol::Exchange exchange(service, create, request);
        OwnDriver driver(exchange);
        const protocol::Respond end = protocol::run(exchange, exchange.start(Actor::of("4711")), driver);
        assert(end.response.status == 201 && is_replay(end.response) == is_retry);
    }
}

}  // namespace

int main() {
    pqxx::connection connection;
    pqxx::nontransaction session(connection);
    session.exec("CREATE TABLE effects (name text)");

    Pool pool("");
    const Stage stage(pool, {.create_principals = true});
    an_operation_has_rules_and_an_actor_has_a_tenant(stage);
    an_inner_transaction_is_a_savepoint(stage);
    libpqxx_has_steps_hooks_and_derived_keys();
    a_driver_of_ones_own_follows_an_exchange();

    const pqxx::result effects = session.exec("SELECT string_agg(name, ' ' ORDER BY name) FROM effects");
    assert(effects[0][0].as<std::string>() == "image image outer own reserve");
}
