// An application with its own libpq connection and its own transactions. Run it twice: the second run gets the response of the first.
// It needs our schema in its role's search path (docs/install.md#search-path), and a row for its user:
//
//     INSERT INTO idempotency.principals VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa');
#include <idempotency/keyed_request.hpp>
#include <libpq-fe.h>

#include <iostream>

using namespace idempotency;

bool run(PGconn* connection, const char* sql) {
    PGresult* const result = PQexec(connection, sql);
    const bool succeeded = PQresultStatus(result) == PGRES_COMMAND_OK;
    PQclear(result);
    return succeeded;
}

int main() {
    PGconn* const connection = PQconnectdb("dbname=shop");
    run(connection, "BEGIN");
    Transaction transaction(connection);  // uses the open transaction, and does not end it

    const std::string body = R"({"sku":"B-2","quantity":1})";
    const KeyedRequest request{*Uuid::parse("01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"),
                               "01890a5d-ac96-7b7c-8f89-37c3d0a6c002", "orders.create",
                               *Fingerprinter().compute("POST", "/orders", body)};
    std::optional<http::Response> response = begin_request(transaction, request);
    bool stored = false;
    if (!response) {
        const bool made = run(connection, "INSERT INTO orders VALUES ('B-2', 1)");
        response = http::Response::json(made ? 201 : 500, body);
        stored = made && end_request(transaction, request, *response);
    }
    const bool ended = run(connection, stored ? "COMMIT" : "ROLLBACK");
    PQfinish(connection);
    if (!ended) {
        return 1;  // retry the request: begin_request knows whether it was committed
    }
    std::cout << response->status << '\n';
    for (const auto& [name, value] : response->headers) {
        std::cout << name << ": " << value << '\n';
    }
    std::cout << response->body << '\n';
}
