// A service on oat++ 1.3.1 and plain libpq, which AtMostOnce makes safe to retry. Copy the first part into your
// service. It suits the simple API of oat++, and not the asynchronous one, because AtMostOnce blocks.
//
// Compile it as C++23, with the flags of oat++ and those of `pkg-config --cflags --libs idempotency libpq`.
// Before you start it: export IDEMPOTENCY_SECRET=$(openssl rand -hex 32)
#include <idempotency/at_most_once.hpp>

#include <libpq-fe.h>
#include <oatpp/core/data/stream/BufferStream.hpp>
#include <oatpp/core/macro/codegen.hpp>
#include <oatpp/network/Server.hpp>
#include <oatpp/network/tcp/server/ConnectionProvider.hpp>
#include <oatpp/web/protocol/http/outgoing/BufferBody.hpp>
#include <oatpp/web/server/HttpConnectionHandler.hpp>
#include <oatpp/web/server/api/ApiController.hpp>

#include <atomic>
#include <chrono>
#include <csignal>
#include <exception>
#include <functional>
#include <memory>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>

namespace http = oatpp::web::protocol::http;
namespace stream = oatpp::data::stream;
using oatpp::web::server::HttpRequestHandler;

// The glue between oat++ and AtMostOnce.

idempotency::http::Request read_request(const http::incoming::Request& request) {
    const http::RequestStartingLine& line = request.getStartingLine();
    idempotency::http::Request plain{line.method.std_str(), line.path.std_str(), {}, {}};
    for (const auto& [name, value] : request.getHeaders().getAll()) {
        plain.headers.add(name.std_str(), value.std_str());
    }
    // oat++ throws if you read the body of a request that has none, such as a DELETE.
    if (plain.headers.get("Content-Length") || plain.headers.get("Transfer-Encoding")) {
        plain.body = request.readBodyToString().getValue("");
    }
    return plain;
}

/// oat++ reads a body only once, so the endpoint gets a copy of the request, with the body that is already decoded.
std::shared_ptr<http::incoming::Request> with_body(http::incoming::Request& request, const std::string& body) {
    http::Headers headers;
    for (const auto& [name, value] : request.getHeaders().getAll()) {
        if (name != "Transfer-Encoding" && name != "Content-Encoding" && name != "Expect") {
            headers.put(name, value);
        }
    }
    headers.putOrReplace("Content-Length", oatpp::String(std::to_string(body.size())));
    const auto copy = http::incoming::Request::createShared(
        request.getConnection(), request.getStartingLine(), headers,
        std::make_shared<stream::BufferInputStream>(oatpp::String(body)), request.getBodyDecoder());
    copy->setPathVariables(request.getPathVariables());
    for (const auto& [name, value] : request.getBundle().getAll()) {
        copy->putBundleData(name, value);
    }
    return copy;
}

/// Reads the body to its end, even if it is a stream.
idempotency::http::Response read_response(http::outgoing::Response& response) {
    idempotency::http::Response plain{response.getStatus().code, {}, {}};
    if (const auto body = response.getBody()) {
        body->declareHeaders(response.getHeaders());  // oat++ keeps the Content-Type in the body
        stream::BufferOutputStream content;
        char buffer[4096];
        stream::transfer(body, &content, 0, buffer, sizeof buffer);
        plain.body = content.toString().getValue("");
    }
    for (const auto& [name, value] : response.getHeaders().getAll()) {
        plain.headers.add(name.std_str(), value.std_str());
    }
    return plain;
}

/// oat++ throws its 4xx as an HttpError, even in its generated code. Any other exception stays a failure.
idempotency::http::Response response_of_exception(const std::exception_ptr& exception) {
    try {
        std::rethrow_exception(exception);
    } catch (const http::HttpError&) {
        oatpp::web::server::handler::DefaultErrorHandler errors;  // the error handler of your server
        return read_response(*errors.handleError(exception));
    }
}

idempotency::Actor sender_of(const idempotency::http::Request& request) {
    return idempotency::Actor::of(request.headers.get("User").value_or(""));  // your login
}

std::atomic<bool> must_stop = false;  ///< set by SIGTERM

/// Counts a request until its response is sent, because HttpConnectionHandler::stop() cuts all connections.
struct RunningRequest {
    RunningRequest() { ++count; }
    RunningRequest(const RunningRequest&) = delete;
    RunningRequest& operator=(const RunningRequest&) = delete;
    ~RunningRequest() { --count; }

    static inline std::atomic<int> count = 0;
};

/// Puts AtMostOnce around an endpoint. `once` must outlive the server.
class ProtectedEndpoint : public HttpRequestHandler {
public:
    ProtectedEndpoint(const idempotency::AtMostOnce& once, idempotency::Operation operation,
                      std::shared_ptr<HttpRequestHandler> endpoint)
        : once_(once), operation_(std::move(operation)), endpoint_(std::move(endpoint)) {}

    std::shared_ptr<OutgoingResponse> handle(const std::shared_ptr<IncomingRequest>& request) override {
        const auto running = std::make_shared<RunningRequest>();  // before the check, so that main() cannot miss it
        OATPP_ASSERT_HTTP(!must_stop, Status::CODE_503, "The server is stopping. Retry later.");
        // oat++ keeps the request, and with it the bundle, until it has sent the response.
        request->putBundleData("running", oatpp::Void(running, oatpp::Void::Class::getType()));

        if (!operation_.keyed && !request->getHeader(once_.header().c_str())) {
            return endpoint_->handle(request);
        }
        const idempotency::http::Request plain = read_request(*request);
        const idempotency::http::Response result = once_.handle(operation_, sender_of(plain), plain, [&] {
            return read_response(*endpoint_->handle(with_body(*request, plain.body)));
        });
        // oat++ cannot look up the reason phrase of a status, and HTTP allows an empty one.
        const auto response = OutgoingResponse::createShared(Status(result.status, ""),
                                                             http::outgoing::BufferBody::createShared(result.body));
        for (const auto& [name, value] : result.headers) {
            response->putHeader(name, value);
        }
        return response;
    }

private:
    const idempotency::AtMostOnce& once_;
    idempotency::Operation operation_;
    std::shared_ptr<HttpRequestHandler> endpoint_;
};

// The service. Only main() has changed for AtMostOnce.

/// Runs a statement with one parameter, and returns its first value, which is empty if there is no row.
std::string query(const char* sql, const std::string& parameter) {
    const std::unique_ptr<PGconn, decltype(&PQfinish)> connection(PQconnectdb("dbname=shop"), PQfinish);
    const char* const value = parameter.c_str();
    const std::unique_ptr<PGresult, decltype(&PQclear)> result(
        PQexecParams(connection.get(), sql, 1, nullptr, &value, nullptr, nullptr, 0), PQclear);
    if (PQresultStatus(result.get()) == PGRES_TUPLES_OK) {
        return PQntuples(result.get()) > 0 ? PQgetvalue(result.get(), 0, 0) : "";
    }
    // 22: a value has another type. 23: a rule of the table refuses it.
    const char* const sqlstate = PQresultErrorField(result.get(), PG_DIAG_SQLSTATE);
    const std::string kind = sqlstate != nullptr ? std::string(sqlstate, 2) : "";
    if (kind == "22" || kind == "23") {
        throw http::HttpError(http::Status::CODE_400, "Send a sku and a quantity.");
    }
    throw std::runtime_error("The database has failed.");
}

#include OATPP_CODEGEN_BEGIN(ApiController)

class Orders : public oatpp::web::server::api::ApiController {
public:
    Orders() : ApiController(nullptr) {}

    ENDPOINT("POST", "/orders", post_order, BODY_STRING(String, body)) {
        OATPP_ASSERT_HTTP(query("SELECT count(*) < $1 FROM orders", "1000") == "t", Status::CODE_429,
                          "Too many orders are waiting.");
        const std::string order =
            query("INSERT INTO orders SELECT * FROM json_populate_record(NULL::orders, $1) RETURNING to_json(orders)",
                  body.getValue(""));
        const auto response = OutgoingResponse::createShared(
            Status::CODE_201, http::outgoing::BufferBody::createShared(order, "application/json"));
        response->putHeader("Location", "/orders");
        return response;
    }

    ENDPOINT("DELETE", "/orders/{sku}", delete_orders, PATH(String, sku)) {
        const bool was_there = !query("DELETE FROM orders WHERE sku = $1 RETURNING true", sku).empty();
        return createResponse(was_there ? Status::CODE_204 : Status::CODE_404);
    }
};

#include OATPP_CODEGEN_END(ApiController)

int main() {
    oatpp::base::Environment::init();
    idempotency::Pool pool("dbname=shop");
    const idempotency::AtMostOnce once(pool, {}, response_of_exception);

    // This loop takes the place of router->addController(). Do not protect an endpoint with an endless stream.
    Orders orders;
    const auto router = oatpp::web::server::HttpRouter::createShared();
    for (const auto& endpoint : orders.getEndpoints().list) {
        const auto info = endpoint->info();
        const idempotency::Operation operation{.action = info->name};
        router->route(info->method, info->path,
                      std::make_shared<ProtectedEndpoint>(once, operation, endpoint->handler));
    }

    // On SIGTERM, stop accepting requests, and let the running ones finish.
    std::signal(SIGTERM, [](int) { must_stop = true; });
    const auto listener = oatpp::network::tcp::server::ConnectionProvider::createShared({"127.0.0.1", 8080});
    const auto connections = oatpp::web::server::HttpConnectionHandler::createShared(router);
    const std::function<bool()> may_go_on = [] { return !must_stop; };  // a bare lambda would select run(bool)
    oatpp::network::Server(listener, connections).run(may_go_on);
    listener->stop();
    while (RunningRequest::count > 0) {
        std::this_thread::sleep_for(std::chrono::milliseconds(100));
    }
    connections->stop();
}
