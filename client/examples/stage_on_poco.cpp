// Stage on a server that has no adapter, here POCO. The class Translator is all that another server needs anew. It
// serves the table orders of docs/install.md on port 8080. Link idempotency, PocoNet and PocoFoundation.
#include <idempotency/stage.hpp>

#include <Poco/Net/HTTPRequestHandler.h>
#include <Poco/Net/HTTPServer.h>
#include <Poco/Net/HTTPServerRequest.h>
#include <Poco/Net/HTTPServerResponse.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <istream>
#include <string>
#include <utility>
#include <vector>

using namespace idempotency;
namespace net = Poco::Net;

std::variant<Actor, Problem> authenticate(const http::Request& request) {
    if (request.headers.get("Authorization") != "Bearer secret") {
        return Problem{401, "unauthorized", "Send a valid token."};
    }
    return Actor::of("user-1");
}

http::Response create_order(const http::Request& request, Context& context) {
    const Rows rows = context.transaction().execute(
        "INSERT INTO orders SELECT * FROM json_populate_record(NULL::orders, $1) RETURNING to_json(orders)",
        {request.body});
    return http::Response::json(201, rows[0][0].as<std::string>());
}

http::Response count_orders(const http::Request& request, Context& context) {
    const Rows rows = context.transaction().execute("SELECT count(*) FROM orders WHERE sku = $1",
                                                    {request.path_parameters.at("sku")});
    return http::Response::json(200, rows[0][0].as<std::string>());
}

struct Shop {
    Pool pool{"dbname=shop"};
    Stage stage{pool, {.create_principals = true, .key_format = "text"}};
    std::vector<std::pair<Route, Handler>> routes{
        {{"POST", "/orders", {.action = "orders.create", .keyed = true}}, create_order},
        {{"GET", "/products/{sku}/orders", {.action = "orders.count"}}, count_orders}};
};

class Translator final : public net::HTTPRequestHandler {
public:
    explicit Translator(const Shop& shop) : shop_(shop) {}

    void handleRequest(net::HTTPServerRequest& from, net::HTTPServerResponse& to) override {
        const http::Response response = respond(from);
        to.setStatusAndReason(static_cast<net::HTTPResponse::HTTPStatus>(response.status));
        for (const auto& [name, value] : response.headers) {
            to.add(name, value);
        }
        to.setKeepAlive(to.getKeepAlive() && response.status < 400);  // a refused body may be unread
        to.sendBuffer(response.body.data(), response.body.size());
    }

private:
    [[nodiscard]] http::Response respond(net::HTTPServerRequest& from) const {
        http::Request request{from.getMethod(), from.getURI(), {}, {}};  // the target as it was sent
        for (const auto& [name, value] : from) {
            request.headers.add(name, value);
        }
        for (const auto& [route, handler] : shop_.routes) {
            if (!route.match(request)) {
                continue;
            }
            if (!read_body(from, route.operation.body_limit, request.body)) {
                return shop_.stage.refuse(request,
                                          {400, "bad_request", "Send the whole body, with its Content-Length."});
            }
            return shop_.stage.handle(route.operation, authenticate, request, handler);
        }
        return shop_.stage.refuse(request, {404, "not_found", "There is nothing at this path."});
    }

    /// Stops reading above the limit, where the stage responds with a 413.
    /// @return false if the body has broken off, which must not spend the key. POCO cannot tell that for a chunked one.
    static bool read_body(net::HTTPServerRequest& from, std::size_t limit, std::string& body) {
        const std::size_t length = from.hasContentLength() ? static_cast<std::size_t>(from.getContentLength64()) : 0;
        body.resize(std::min(length, limit + 1));
        return !from.getChunkedTransferEncoding() && from.stream().read(body.data(), std::ssize(body)).good();
    }

    const Shop& shop_;
};

class Factory final : public net::HTTPRequestHandlerFactory {
    net::HTTPRequestHandler* createRequestHandler(const net::HTTPServerRequest&) override {
        return new Translator(shop_);
    }

    Shop shop_;
};

int main() {
    net::HTTPServer server(new Factory, net::ServerSocket(net::SocketAddress("127.0.0.1", 8080)),
                           new net::HTTPServerParams);
    server.start();
    pause();
}
