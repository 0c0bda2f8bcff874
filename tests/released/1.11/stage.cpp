// Runs what version 1.11 added to the C++ library: the clock of a Stage, and keep_lock_timeout.
// Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <cassert>
#include <chrono>
#include <idempotency/pool.hpp>
#include <idempotency/stage.hpp>

using namespace idempotency;

namespace {

bool is_replay(const http::Response& response) { return response.headers.get("Idempotent-Replay") == "true"; }

void a_clock_expires_a_key() {
    auto now = std::chrono::system_clock::now();
    const WallClock clock = [&now] { return now; };
    Pool pool("");
    const Stage stage(pool, {.create_principals = true, .key_format = "text"}, clock);

    const Operation create{.action = "orders.create", .keyed = true};
    const Authenticate user = [](const http::Request&) -> std::variant<Actor, Problem> { return Actor::of("4711"); };
    const Handler handler = [](const http::Request&, Context&) { return http::Response::json(201, "{}"); };
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add("Idempotency-Key", "order-1");
    const auto send = [&] { return stage.handle(create, user, request, handler); };

    assert(send().status == 201);
    assert(is_replay(send()));

    now += std::chrono::hours(25);
    const http::Response later = send();
    assert(later.status == 201);
    assert(!is_replay(later));
}

void a_pool_keeps_the_lock_timeout() {
    Pool pool("options=-clock_timeout=7s", 1, {.lock_timeout = PoolOptions::keep_lock_timeout});
    pool.run([](Transaction& transaction) { assert(transaction.execute("SHOW lock_timeout")[0][0].text() == "7s"); });
}

}  // namespace

int main() {
    a_clock_expires_a_key();
    a_pool_keeps_the_lock_timeout();
}
