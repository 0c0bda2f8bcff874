// Runs what version 1.8 added to the C++ library: messages, timeouts, and the event of a lost key.
// Called by tests/released/run.sh, with libpq's variables.
#undef NDEBUG
#include <libpq-fe.h>

#include <cassert>
#include <idempotency/adapters/libpqxx.hpp>
#include <idempotency/at_most_once.hpp>
#include <idempotency/message.hpp>
#include <idempotency/transaction.hpp>

using namespace idempotency;
using namespace std::chrono_literals;

namespace {

http::Request request_with(const std::string& key) {
    http::Request request{"POST", "/orders", {}, "{}"};
    request.headers.add("Idempotency-Key", key);
    return request;
}

http::Response created() { return http::Response::json(201, "{}"); }

void a_message_is_handled_once(Pool& pool) {
    const Loan loan(pool);
    Transaction transaction(loan.connection);
    int runs = 0;
    const auto deliver = [&](const std::string& payload) {
        const Message message{.consumer = "billing", .id = "m-1", .ttl = 720h, .payload = payload};
        return handle_once(loan.connection, message, [&runs] { ++runs; });
    };

    PQclear(PQexec(loan.connection, "BEGIN"));
    assert(deliver("tea") && !deliver("tea") && runs == 1);
    const auto in_sql = transaction.execute(
        "SELECT outcome FROM idempotency_begin("
        "idempotency_key('messages'), idempotency_key('billing', 'm-1'), 'billing', sha256('tea'))");
    assert(in_sql[0][0].as<std::string>() == "replay");
    try {
        deliver("coffee");
        assert(false);
    } catch (const DifferentPayload& error) {
        assert(error.sqlstate() == "22000");
    }
    PQclear(PQexec(loan.connection, "ROLLBACK"));
}

struct LostKeys : Observer {
    void observe(const Event& event) override {
        count += event.kind == Event::Kind::failed && event.detail == Event::lost_key;
    }
    int count = 0;
};
static_assert(Event::lost_key == "lost_key");

void a_handler_that_outlives_its_resolve_is_reported(Pool& pool) {
    LostKeys lost;
    const AtMostOnce once(pool, {.key_format = "text", .observer = &lost});
    (void)once.handle({.action = "orders.create"}, Actor::of("4711"), request_with("slow"), [&pool] {
        const Loan loan(pool);
        Transaction session(loan.connection);
        session.execute("UPDATE idempotency_keys SET created_at = created_at - interval '1 hour'");
        session.execute("SELECT idempotency_resolve(principal_id, key, 204) FROM idempotency_unknown_outcomes()");
        return created();
    });
    assert(lost.count == 1);
}

void libpqxx_takes_a_timeout() {
    libpqxx::Database database([] { return std::make_unique<pqxx::connection>(); },
                               {.protocol = {.create_principals = true, .key_format = "text"}});
    database.set_database_timeout(30s);
    assert(database.handle({.action = "orders.create"}, Actor::of("4711"), request_with("tea"), created).status == 201);
}

[[maybe_unused]] std::chrono::milliseconds wait_limit_of(const protocol::Service& service) {
    return service.wait_limit();
}

}  // namespace

int main() {
    Pool pool("");
    pool.set_database_timeout(30s);
    pool.set_connection_lifetime(10min);
    a_message_is_handled_once(pool);
    a_handler_that_outlives_its_resolve_is_reported(pool);
    libpqxx_takes_a_timeout();
}
