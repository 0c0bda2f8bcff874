// A service on cpp-httplib and plain libpq. Its handler knows nothing of keys, and AtMostOnce makes it safe to retry.
// With the database of docs/install.md, this builds the service and sends a request twice:
//
//     $ flags=$(pkg-config --cflags --libs idempotency cpp-httplib libpq)
//     $ g++ -std=c++23 client/examples/existing.cpp -o existing $flags -pthread
//     $ export IDEMPOTENCY_SECRET=$(openssl rand -hex 32)
//     $ PGHOST=localhost PGUSER=shop_app ./existing &
//     $ request=(-i -w '\n' -H 'User: ann' -H 'Idempotency-Key: order-1')
//     $ curl "${request[@]}" --json '{"sku":"C-3","quantity":1}' http://127.0.0.1:8080/orders
//     HTTP/1.1 201 Created
//     {"sku":"C-3","quantity":1}
//     $ curl "${request[@]}" --json '{"sku":"C-3","quantity":1}' http://127.0.0.1:8080/orders
//     HTTP/1.1 201 Created
//     Idempotent-Replay: true
//     {"sku":"C-3","quantity":1}
//     $ kill $!
#include <idempotency/adapters/at_most_once_httplib.hpp>

#include <libpq-fe.h>

#include <atomic>
#include <chrono>
#include <csignal>
#include <future>
#include <iostream>
#include <memory>
#include <string>

void post_order(const httplib::Request& request, httplib::Response& response) {
    const std::unique_ptr<PGconn, decltype(&PQfinish)> connection(PQconnectdb("dbname=shop"), PQfinish);
    const char* const sql =
        "INSERT INTO orders SELECT * FROM json_populate_record(NULL::orders, $1) RETURNING to_json(orders)";
    const char* const body = request.body.c_str();
    const std::unique_ptr<PGresult, decltype(&PQclear)> result(
        PQexecParams(connection.get(), sql, 1, nullptr, &body, nullptr, nullptr, 0), PQclear);
    if (PQresultStatus(result.get()) == PGRES_TUPLES_OK) {
        response.status = 201;
        response.set_content(PQgetvalue(result.get(), 0, 0), "application/json");
        return;
    }
    // 22: a value has another type. 23: a rule of the table refuses it.
    const char* const sqlstate = PQresultErrorField(result.get(), PG_DIAG_SQLSTATE);
    const std::string kind = sqlstate != nullptr ? std::string(sqlstate, 2) : "";
    response.status = kind == "22" || kind == "23" ? 400 : 500;
}

int main() {
    httplib::Server server;
    // Otherwise the port stays blocked for a minute after another example has used it.
    server.set_socket_options([](int socket) {
        const int on = 1;
        setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    });

    // cpp-httplib calls this for each status from 400 on. A client needs the code in a problem, so that body stays.
    server.set_error_handler([](const httplib::Request&, httplib::Response& response) {
        if (response.get_header_value("Content-Type") != "application/problem+json") {
            response.set_content("<h1>Error " + std::to_string(response.status) + "</h1>", "text/html");
        }
    });

    idempotency::Pool pool("dbname=shop");
    const idempotency::AtMostOnce once(pool);
    const auto sender_of = [](const httplib::Request& request) {
        return idempotency::Actor::of(request.get_header_value("User"));  // your login
    };
    server.Post("/orders", protect(once, {.action = "orders.create"}, sender_of, post_order));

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
        std::cerr << "existing: port 8080 is in use\n";
        return 1;
    }
}
