// A service with one keyed route. Clients can retry POST /orders, and get one order and one response.
#include <idempotency/adapters/httplib.hpp>

#include <atomic>
#include <chrono>
#include <csignal>
#include <future>
#include <iostream>

using namespace idempotency;

/// Finds out who sends the request. Look up your own users or tokens here.
/// If your ids are not UUIDs, return Actor::of("4711").
std::variant<Actor, Problem> authenticate(const http::Request& request) {
    if (request.headers.get("Authorization") != "Bearer secret") {
        return Problem{401, "unauthorized", "Send a valid token."};
    }
    return Actor{Uuid::parse("01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa")};
}

http::Response create_order(const http::Request& request, Context& context) {
    try {
        const Rows rows = context.transaction().execute(
            "INSERT INTO orders SELECT * FROM json_populate_record(NULL::orders, $1) RETURNING to_json(orders)",
            {request.body});
        return http::Response::json(201, rows[0][0].as<std::string>());
    } catch (const Error& error) {
        // 22: a value has another type. 23: a rule of the table refuses it.
        const std::string kind = error.sqlstate().substr(0, 2);
        if (kind == "22" || kind == "23") {
            return context.invalid("#", "Send a sku and a quantity.");
        }
        throw;
    }
}

int main() {
    Pool pool("dbname=shop");
    const Stage stage(pool, {.create_principals = true, .key_format = "text"});
    const HttplibAdapter adapter(stage, authenticate);
    httplib::Server server;
    HttplibAdapter::configure(server, 16);
    server.Post("/orders", adapter.wrap({.action = "orders.create", .keyed = true}, create_order));

    // On SIGTERM, stop accepting requests. listen() returns when the running ones have finished.
    static std::atomic<bool> must_stop = false;
    std::signal(SIGTERM, [](int) { must_stop = true; });
    auto served = std::async(std::launch::async, [&] { return server.listen("127.0.0.1", 8080); });
    while (served.wait_for(std::chrono::milliseconds(100)) == std::future_status::timeout) {
        if (must_stop && server.is_running()) {  // httplib ignores an earlier stop()
            server.stop();
            served.wait();
        }
    }

    if (!served.get()) {
        std::cerr << "hello: port 8080 is in use\n";
        return 1;
    }
}
