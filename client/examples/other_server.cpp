// A service on libpqxx and a server that has no adapter, here POCO. Copy the part "The glue", and change its first
// three functions.
// If your server streams a body later, call Database::context().mark_streamed_response(). Usage: other_server CONNINFO
// Before you start it: export IDEMPOTENCY_SECRET=$(openssl rand -hex 32)
//
//   Here                                   In Crow
//   Request, Response                      crow::request, crow::response
//   request.head.getMethod()               crow::method_name(request.method)
//   request.head.getURI()                  request.raw_url
//   the loop over request.head             request.headers
//   translated.headers.add in to_server    translated.add_header
#include <idempotency/adapters/libpqxx.hpp>

#include <Poco/Net/HTTPRequestHandler.h>
#include <Poco/Net/HTTPServer.h>
#include <Poco/Net/HTTPServerRequest.h>
#include <Poco/Net/HTTPServerResponse.h>
#include <Poco/StreamCopier.h>
#include <Poco/ThreadPool.h>

#include <atomic>
#include <chrono>
#include <csignal>
#include <iostream>
#include <thread>

namespace http = idempotency::http;
namespace net = Poco::Net;
using idempotency::libpqxx::Database;
using idempotency::libpqxx::Work;

// POCO has streams for the bodies. A handler can run again, and its response waits for the commit, so both have to be
// in memory. Crow's request and response have this shape already.
struct Request {
    const net::HTTPRequest& head;
    std::string body;
};

struct Response {
    int code;
    std::string body;
    net::NameValueCollection headers = {};
};

// --- The glue.

http::Request from_server(const Request& request) {
    // The fingerprint covers the target as the client sent it, with its query.
    http::Request translated{request.head.getMethod(), request.head.getURI(), {}, request.body};
    for (const auto& [name, value] : request.head) {
        translated.headers.add(name, value);
    }
    return translated;
}

http::Response from_server(Response response) {
    http::Response translated{response.code, {}, std::move(response.body)};
    for (const auto& [name, value] : response.headers) {
        translated.headers.add(name, value);
    }
    return translated;
}

Response to_server(http::Response response) {
    Response translated{response.status, std::move(response.body)};
    for (const auto& [name, value] : response.headers) {
        translated.headers.add(name, value);
    }
    return translated;
}

/// Use your authentication here.
idempotency::Actor sender_of(const http::Request& request) {
    const auto user = request.headers.get("User");
    return user ? idempotency::Actor::of(*user)
                : idempotency::Actor::guest(request.headers.get("Session").value_or(""));
}

/// Runs the handler once per key.
/// @throws what the handler throws, after the rollback
Response protect(const Database& database, const idempotency::Operation& operation, const Request& request,
                 const std::function<Response()>& handler) {
    const http::Request translated = from_server(request);
    return to_server(
        database.handle(operation, sender_of(translated), translated, [&handler] { return from_server(handler()); }));
}

// --- The service.

Response create_order(const Database& database, const Request& request) {
    if (request.body.empty()) {
        throw std::invalid_argument("Name an item.");
    }
    Work work(database);
#if PQXX_VERSION_MAJOR >= 8 || (PQXX_VERSION_MAJOR == 7 && PQXX_VERSION_MINOR >= 10)
    const pqxx::result rows =
        work.exec("INSERT INTO orders (item) VALUES ($1) RETURNING id", pqxx::params{request.body});
#else
    const pqxx::result rows = work.exec_params("INSERT INTO orders (item) VALUES ($1) RETURNING id", request.body);
#endif
    work.commit();
    return {201, "Order " + rows[0][0].as<std::string>()};
}

Response route(const Database& database, const Request& request) {
    try {
        if (request.head.getMethod() == "POST" && request.head.getURI().starts_with("/orders")) {
            // An order is one unit of work, so its key, its row and its response can commit together.
            return protect(database, {.action = "orders.create", .atomic = true}, request,
                           [&] { return create_order(database, request); });
        }
        return {404, "There is no such route."};
    } catch (const std::invalid_argument& error) {
        return {422, error.what()};
    }
}

class Handler final : public net::HTTPRequestHandler {
public:
    explicit Handler(const Database& database) : database_(database) {}

    void handleRequest(net::HTTPServerRequest& input, net::HTTPServerResponse& output) override {
        Request request{input, {}};
        Poco::StreamCopier::copyToString(input.stream(), request.body);
        const Response response = route(database_, request);
        output.setStatusAndReason(static_cast<net::HTTPResponse::HTTPStatus>(response.code));
        for (const auto& [name, value] : response.headers) {
            output.add(name, value);
        }
        output.sendBuffer(response.body.data(), response.body.size());
    }

private:
    const Database& database_;
};

class Handlers final : public net::HTTPRequestHandlerFactory {
public:
    explicit Handlers(const Database& database) : database_(database) {}

    net::HTTPRequestHandler* createRequestHandler(const net::HTTPServerRequest&) override {
        return new Handler(database_);
    }

private:
    const Database& database_;
};

int main(int count, char** arguments) {
    const std::string conninfo = count > 1 ? arguments[1] : "";
    const auto borrow = [&conninfo] { return pqxx::connection(conninfo); };  // or ask your pool
    const Database database(borrow);

    static std::atomic<bool> must_stop = false;
    std::signal(SIGTERM, [](int) { must_stop = true; });
    net::ServerSocket socket(net::SocketAddress("127.0.0.1", 0));
    net::HTTPServer server(new Handlers(database), socket, new net::HTTPServerParams);
    server.start();
    std::cout << "listening on http://" << socket.address().toString() << std::endl;
    while (!must_stop) {
        std::this_thread::sleep_for(std::chrono::milliseconds(100));
    }

    // Stop accepting requests, and let the running ones finish.
    server.stop();
    socket.close();
    server.stopAll(/*abortCurrent=*/false);
    Poco::ThreadPool::defaultPool().joinAll();
}
