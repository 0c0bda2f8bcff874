// Runs what version 1.5 added to the C++ library: the option key_format, and a pool that prepares all statements.
// Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <idempotency/adapters/libpqxx.hpp>
#include <idempotency/stage.hpp>

using namespace idempotency;

namespace {

http::Request request_with(const std::string& key) {
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add("Idempotency-Key", key);
    return request;
}

bool is_replay(const http::Response& response) { return response.headers.get("Idempotent-Replay") == "true"; }

void a_stage_accepts_any_text() {
    Pool pool("");
    pool.prepare_all_statements();
    const Stage stage(pool, {.create_principals = true, .key_format = "text"});
    const Operation create{.action = "orders.create", .keyed = true};
    const Authenticate user = [](const http::Request&) -> std::variant<Actor, Problem> { return Actor::of("4711"); };
    const Handler handler = [](const http::Request&, Context&) { return http::Response::json(201, "{}"); };
    const auto send = [&] { return stage.handle(create, user, request_with("order-1"), handler); };

    assert(send().status == 201);
    assert(is_replay(send()));
}

void libpqxx_accepts_any_uuid() {
    const libpqxx::Database database([] { return std::make_unique<pqxx::connection>(); },
                                     {.protocol = {.create_principals = true, .atomic = false, .key_format = "uuid"}});
    const Operation create{.action = "orders.create"};
    const auto handler = [] {
        libpqxx::Database::context().mark_effect();
        return http::Response::json(201, "{}");
    };
    const auto send = [&](const std::string& key) {
        return database.handle(create, Actor::of("4711"), request_with(key), handler);
    };

    const std::string version_4 = "01890a5d-ac96-4b7c-8f89-37c3d0a6c001";
    assert(send(version_4).status == 201);
    assert(is_replay(send(version_4)));
    assert(send("order-2").status == 400);
}

}  // namespace

int main() {
    a_stage_accepts_any_text();
    libpqxx_accepts_any_uuid();
}
