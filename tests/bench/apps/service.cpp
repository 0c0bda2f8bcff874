// The services in C++, on cpp-httplib: bench_service libpq|libpqxx
// ../services.py describes their routes and their variables.
#include <httplib.h>

#include <cstdlib>
#include <fstream>
#include <idempotency/adapters/at_most_once_httplib.hpp>
#include <idempotency/adapters/httplib.hpp>
#include <idempotency/adapters/libpqxx_httplib.hpp>
#include <iostream>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "../../libpqxx/pool.hpp"
#include "by_hand.hpp"

namespace {

std::string variable(const char* name) {
    const char* const value = std::getenv(name);
    return value != nullptr ? value : throw std::runtime_error(std::string(name) + " is not set");
}

struct Handler {
    std::string name;
    std::vector<std::string> statements;
    std::string response;
};
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Handler, name, statements, response)

std::string sku_of(const std::string& body) { return nlohmann::json::parse(body).at("sku"); }

const idempotency::Operation operation{.action = "orders.create", .keyed = true, .key_required = false};

/// All ways have the same HTTP server.
class Service {
public:
    Service() {
        idempotency::HttplibAdapter::configure(server_, connections);
        server_.set_keep_alive_max_count(1'000'000'000);
        server_.set_keep_alive_timeout(120);
    }

    /// Serves until the process is killed.
    /// @param route_of returns the function for httplib that runs a Handler
    void serve(const auto& route_of) {
        for (const Handler& handler : handlers_) {
            server_.Post("/transaction/" + handler.name, route_of(handler));
        }
        std::cout << "listening on http://127.0.0.1:" << server_.bind_to_any_port("127.0.0.1") << std::endl;
        server_.listen_after_bind();
    }

    const int connections = std::stoi(variable("CONNECTIONS"));

private:
    std::vector<Handler> handlers_ = nlohmann::json::parse(std::ifstream(variable("HANDLERS")));
    httplib::Server server_;
};

void serve_by_hand(Service& service, by_hand::Way way) {
    service.serve([way](const Handler& handler) {
        return [way, &handler](const httplib::Request& request, httplib::Response& response) {
            thread_local by_hand::Pipeline pipeline;
            const std::string user = request.get_header_value("User");
            const std::string key = request.get_header_value("Idempotency-Key");
            const std::string sku = sku_of(request.body);
            const std::string body = way(
                pipeline, {user.c_str(), key.c_str(), request.body, sku.c_str(), handler.statements, handler.response});
            response.status = body.empty() ? 422 : 201;
            response.set_content(body, "application/json");
        };
    });
}

idempotency::Handler for_stage(const Handler& handler) {
    return [&handler](const idempotency::http::Request& request, idempotency::Context& context) {
        const std::string sku = sku_of(request.body);
        for (const std::string& sql : handler.statements) {
            context.transaction().execute(sql, {sku});
        }
        return idempotency::http::Response::json(201, handler.response);
    };
}

void serve_with_stage(Service& service) {
    idempotency::Pool pool("", static_cast<std::size_t>(service.connections));
    pool.prepare_all_statements();  // as the ways of by_hand.hpp do
    const idempotency::Stage stage(pool);
    const idempotency::HttplibAdapter adapter(stage, [](const idempotency::http::Request& request) {
        return idempotency::Actor{idempotency::Uuid::parse(request.headers.get("User").value())};
    });
    service.serve([&](const Handler& handler) { return adapter.wrap(operation, for_stage(handler)); });
}

/// The handler of the README, before or after its change.
template <typename Work>
httplib::Server::Handler for_libpqxx(const Handler& handler, auto& pool) {
    return [&handler, &pool](const httplib::Request& request, httplib::Response& response) {
        const std::string sku = sku_of(request.body);
        std::shared_ptr<pqxx::connection> connection;
        std::optional<Work> work;
        if constexpr (std::is_same_v<Work, pqxx::work>) {
            connection = pool.borrow();
            work.emplace(*connection);
        } else {
            work.emplace(pool);
        }
        Work& tx = *work;
        for (std::string sql : handler.statements) {
            tx.exec(sql.replace(sql.find("$1"), 2, tx.quote(sku)));
        }
        tx.commit();
        response.status = 201;
        response.set_content(handler.response, "application/json");
    };
}

idempotency::Actor sender_of(const httplib::Request& request) {
    return idempotency::Actor::of(request.get_header_value("User"));
}

void serve_without_keys(Service& service, Pool& pool) {
    service.serve([&](const Handler& handler) { return for_libpqxx<pqxx::work>(handler, pool); });
}

void serve_at_most_once(Service& service, Pool& pool) {
    idempotency::Pool keys("", static_cast<std::size_t>(service.connections));
    const idempotency::AtMostOnce once(keys);
    service.serve([&](const Handler& handler) {
        return idempotency::protect(once, operation, sender_of, for_libpqxx<pqxx::work>(handler, pool));
    });
}

void serve_with_adapter(Service& service, Pool& pool, bool is_atomic) {
    idempotency::Operation rules = operation;
    rules.atomic = is_atomic;
    const idempotency::libpqxx::Database database([&] { return pool.borrow(); });
    const idempotency::libpqxx::HttplibRoutes routes(database, sender_of);
    service.serve([&](const Handler& handler) {
        return routes.protect(rules, for_libpqxx<idempotency::libpqxx::Work>(handler, database));
    });
}

void serve_with_libpqxx(Service& service, const std::string& way) {
    Pool pool("", service.connections);
    if (way == "no key") {
        serve_without_keys(service, pool);
    } else if (way == "AtMostOnce") {
        serve_at_most_once(service, pool);
    } else {
        serve_with_adapter(service, pool, way == "one transaction");
    }
}

}  // namespace

int main(int argc, char** argv) {
    if (argc != 2) {
        std::cerr << "usage: bench_service libpq|libpqxx\n";
        return 2;
    }
    const std::string way = variable("WAY");
    Service service;
    if (std::string(argv[1]) == "libpqxx") {
        serve_with_libpqxx(service, way);
    } else if (way == "Stage") {
        serve_with_stage(service);
    } else {
        serve_by_hand(service, way == "no key" ? by_hand::without_key : by_hand::with_sql);
    }
}
