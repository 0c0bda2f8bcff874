// Runs what version 1.4 added to the C++ library: guests, another header, the version, and own commits with libpqxx.
// Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <idempotency/adapters/libpqxx.hpp>
#include <idempotency/stage.hpp>
#include <idempotency/version.hpp>

using namespace idempotency;

static_assert(IDEMPOTENCY_VERSION_MAJOR * 10000 + IDEMPOTENCY_VERSION_MINOR * 100 + IDEMPOTENCY_VERSION_PATCH >= 10400);

namespace {

http::Request request_with(const std::string& key, const std::string& header = "Idempotency-Key") {
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add(header, "01890a5d-ac96-7b7c-8f89-37c3d0a6c00" + key);
    return request;
}

bool is_replay(const http::Response& response) { return response.headers.get("Idempotent-Replay") == "true"; }

void a_stage_has_guests_cookies_and_another_header() {
    Pool pool("");
    const Stage stage(pool, {.create_principals = true, .header = "X-Request-Key"});
    const Operation create{.action = "baskets.create", .keyed = true, .replay_cookies = {"basket"}};
    const Handler handler = [](const http::Request&, Context& context) {
        context.transaction().execute("INSERT INTO effects VALUES ('basket')");
        http::Response response = http::Response::json(201, "{}");
        response.headers.add("Set-Cookie", "basket=1");
        return response;
    };
    const auto send = [&](const Actor& actor) {
        const Authenticate sender = [&](const http::Request&) -> std::variant<Actor, Problem> { return actor; };
        return stage.handle(create, sender, request_with("1", stage.header()), handler);
    };
    assert(send(Actor::guest("a")).status == 201);
    const http::Response retry = send(Actor::guest("a"));
    assert(is_replay(retry) && retry.headers.get("Set-Cookie") == "basket=1");
    assert(!is_replay(send(Actor::guest("a", "tenant"))));
}

void libpqxx_has_own_commits() {
    const libpqxx::Database database([] { return std::make_unique<pqxx::connection>(); },
                                     {.protocol = {.create_principals = true}});
    const Operation pay{.action = "payments.create", .temporary_statuses = {409}, .atomic = false};
    const auto send = [&](const std::string& key, const auto& handler) {
        return database.handle(pay, Actor::of("4711"), request_with(key), handler);
    };
    const auto writes_and_fails = [&] {
        const auto connection = database.borrow();
        libpqxx::Work work(*connection);
        work.exec("INSERT INTO effects VALUES ('payment')");
        work.commit();
        return http::Response::json(502, "{}");
    };
    assert(send("2", writes_and_fails).status == 502);
    assert(send("2", writes_and_fails).body.find("outcome_unknown") != std::string::npos);

    int calls = 0;
    const auto marks_and_waits = [&] {
        libpqxx::Database::context().mark_effect();
        ++calls;
        return http::Response::json(409, "{}");
    };
    assert(send("3", marks_and_waits).status == 409);
    assert(send("3", marks_and_waits).status == 409 && calls == 2);
}

}  // namespace

int main() {
    pqxx::connection connection;
    pqxx::nontransaction session(connection);
    session.exec("CREATE TABLE effects (name text)");

    assert(library_version() == IDEMPOTENCY_VERSION);
    a_stage_has_guests_cookies_and_another_header();
    libpqxx_has_own_commits();

    const pqxx::result effects = session.exec("SELECT string_agg(name, ' ' ORDER BY name) FROM effects");
    assert(effects[0][0].as<std::string>() == "basket basket payment");
}
