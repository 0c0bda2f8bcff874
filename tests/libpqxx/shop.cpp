// A service on libpqxx and cpp-httplib, before the diff in docs/existing.md. Usage: shop CONNINFO
#include <httplib.h>

#include <iostream>

#include "pool.hpp"

int main(int, char** arguments) {
    Pool pool(arguments[1], 4);
    httplib::Server server;

    const auto create_order = [&](const httplib::Request& request, httplib::Response& response) {
        const auto connection = pool.borrow();
        pqxx::work tx(*connection);
        const pqxx::result rows =
            tx.exec("INSERT INTO orders (item) VALUES (" + tx.quote(request.body) + ") RETURNING id");
        tx.commit();
        response.status = 201;
        response.set_content("{\"id\": " + rows[0][0].as<std::string>() + "}", "application/json");
    };
    server.Post("/orders", create_order);

    const int port = server.bind_to_any_port("127.0.0.1");
    std::cout << "listening on http://127.0.0.1:" << port << std::endl;
    return server.listen_after_bind() ? 0 : 1;
}
