// Runs the tutorial of at_most_once.hpp. examples.sh writes its code to tutorial.inc, and compares what this prints.
#include <soci/soci.h>
#include <soci/postgresql/soci-postgresql.h>

#include <idempotency/at_most_once.hpp>
#include <iostream>

using idempotency::http::Request;
using idempotency::http::Response;

Response place_order(const Request&) {
    std::cout << "order\n";
    return Response::json(201, R"({"sku": "A:1 'ä'"})");
}

Response charge_card(const Request&, const idempotency::Uuid&) {
    std::cout << "charge\n";
    return Response::json(201, "{}");
}

int main() {
    const std::string user = "ann";
    const std::string key = "tutorial-1";
    const std::string body = "{}";
    Request payment{"POST", "/payments", {}, "{}"};
    payment.headers.add("Idempotency-Key", "tutorial-2");
    soci::connection_pool sessions(1);
    sessions.at(0).open(*soci::factory_postgresql(), "dbname=shop");

#include "tutorial.inc"

    for (int count = 0; count < 2; ++count) {
        response = on_soci.handle(order, idempotency::Actor::of("bob"), request, [&] { return place_order(request); });
        std::cout << response.body << '\n';
    }
}
