// Plays one scenario on a Stage, and prints what Prometheus would scrape before and after it, with a form feed between.
//
//   scraped_service CONNINFO SCENARIO
#include <prometheus/text_serializer.h>

#include <iostream>
#include <stdexcept>

#include "idempotency/adapters/prometheus.hpp"
#include "idempotency/adapters/prometheus_pools.hpp"
#include "idempotency/stage.hpp"

using namespace idempotency;

namespace {

http::Response succeed(const http::Request&, Context&) { return http::Response::json(201, "{}"); }
http::Response fail(const http::Request&, Context&) { throw std::runtime_error("a fault"); }

template <typename Argument>
constexpr bool can_be_added = requires(PrometheusPools pools) {
    pools.add("main", std::declval<Argument>());
};
static_assert(can_be_added<Pool&> && !can_be_added<Pool>);

}  // namespace

int main(int, char** argv) try {
    const std::string scenario = argv[2];
    prometheus::Registry registry;
    PrometheusObserver observer(registry);
    Pool pool(argv[1]);
    Pool jobs(argv[1]);
    PrometheusPools pools;
    pools.add("main", pool);
    pools.add("jobs", jobs);

    const auto scrape = [&] {
        const prometheus::TextSerializer serializer;
        std::cout << serializer.Serialize(registry.Collect()) << serializer.Serialize(pools.Collect());
    };
    const auto send = [&](char secret, const Handler& handler, const std::string& body = "{}") {
        const Stage stage(pool, {.observer = &observer,
                                 .create_principals = true,
                                 .key_format = "text",
                                 .secret = std::string(64, secret)});
        http::Request request{"POST", "/orders", {}, body};
        request.headers.add("Idempotency-Key", scenario);
        const auto ann = [](const http::Request&) { return Actor::of("ann"); };
        std::ignore = stage.handle({.action = "orders.create", .keyed = true}, ann, request, handler);
    };

    std::optional<Loan> loan;
    scrape();
    if (scenario == "failure") {
        send('a', fail);
    } else if (scenario == "missing_secret") {
        send('a', succeed);
        send('b', succeed);
    } else if (scenario == "replay_and_reuse") {
        send('a', succeed);
        send('a', succeed);
        send('a', succeed, R"({"changed": true})");
    } else if (scenario == "loan") {
        loan.emplace(jobs);
    } else if (scenario == "same_name") {
        pools.add("main", jobs);
    } else {
        throw std::invalid_argument("no such scenario");
    }
    std::cout << '\f';
    scrape();
} catch (const std::exception& error) {
    std::cerr << error.what() << '\n';
    return 1;
}
