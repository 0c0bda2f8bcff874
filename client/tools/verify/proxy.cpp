// The HTTP server in front of the application. Each connection has a thread, and carries one request.
#include "proxy.hpp"

#include <boost/beast/core.hpp>
#include <boost/beast/http.hpp>
#include <csignal>
#include <limits>
#include <nlohmann/json.hpp>
#include <optional>

namespace verify {
namespace {

using Socket = boost::asio::ip::tcp::socket;

bool is_read(const Request& request) {
    const http::verb method = request.method();
    return method == http::verb::get || method == http::verb::head || method == http::verb::options ||
           method == http::verb::trace;
}

/// Returns nothing if the client does not send a whole request.
std::optional<Request> read_request(Socket& socket, boost::beast::flat_buffer& buffer) {
    http::request_parser<http::string_body> parser;
    parser.header_limit(header_limit);
    parser.body_limit(std::numeric_limits<std::uint64_t>::max());
    boost::system::error_code error;
    http::read_header(socket, buffer, parser, error);
    if (!error && boost::beast::iequals(parser.get()[http::field::expect], "100-continue")) {
        http::write(socket, http::response<http::empty_body>(http::status::continue_, 11), error);
    }
    if (!error) {
        http::read(socket, buffer, parser, error);
    }
    return error ? std::nullopt : std::optional(parser.release());
}

/// Only a WebSocket keeps its connection. On any other one, a later write would pass unseen.
void prepare_for_application(Request& request) {
    request.erase(http::field::expect);
    if (request.chunked()) {
        request.chunked(false);
        request.content_length(request.body().size());
    }
    if (!is_read(request) || !boost::beast::iequals(request[http::field::upgrade], "websocket")) {
        request.erase(http::field::upgrade);
        request.set(http::field::connection, "close");
    }
}

void respond(Socket& socket, Response response) {
    response.set(http::field::connection, "close");
    if (response.chunked()) {
        response.chunked(false);
        response.content_length(response.body().size());
    }
    boost::system::error_code client_has_gone;
    http::write(socket, response, client_has_gone);
}

Response bad_gateway(const std::string& detail) {
    const nlohmann::ordered_json problem{{"type", "about:blank"},
                                         {"title", "Bad Gateway"},
                                         {"status", 502},
                                         {"detail", "idempotency-verify: " + detail}};
    Response response(http::status::bad_gateway, 11);
    response.set(http::field::content_type, "application/problem+json");
    response.body() = problem.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
    response.prepare_payload();
    return response;
}

}  // namespace

Proxy::Proxy(const Application& application, std::uint16_t port)
    : application_(application),
      signals_(context_, SIGINT, SIGTERM, SIGHUP),
      acceptor_(context_, {boost::asio::ip::address_v4::loopback(), port}) {}

std::uint16_t Proxy::port() const { return acceptor_.local_endpoint().port(); }

void Proxy::run(const OnWrite& on_write) {
    signals_.async_wait([this](boost::system::error_code, int) { acceptor_.close(); });
    accept(on_write);
    context_.run();
    for (Client& client : clients_) {
        ::shutdown(client.socket.native_handle(), SHUT_RD);  // a write that has begun still gets its response
    }
    clients_.clear();
}

void Proxy::accept(const OnWrite& on_write) {
    acceptor_.async_accept([this, &on_write](boost::system::error_code error, Socket socket) {
        clients_.remove_if([](const Client& client) {
            return client.served.wait_for(std::chrono::seconds(0)) == std::future_status::ready;
        });
        if (!error) {
            Client& client = clients_.emplace_back(Client{std::move(socket), {}});
            client.served = std::async(std::launch::async, [this, &client, &on_write] {
                serve(client.socket, on_write);
                ::shutdown(client.socket.native_handle(), SHUT_RDWR);
            });
        }
        if (acceptor_.is_open()) {
            accept(on_write);
        }
    });
}

void Proxy::serve(Socket& socket, const OnWrite& on_write) const try {
    boost::beast::flat_buffer buffer;
    std::optional<Request> request = read_request(socket, buffer);
    if (!request) {
        return;
    }
    prepare_for_application(*request);
    if (is_read(*request)) {
        application_.pass_on(*request, boost::beast::buffers_to_string(buffer.data()), socket);
    } else {
        respond(socket, on_write(*request));
    }
} catch (const std::exception& error) {
    respond(socket, bad_gateway(error.what()));
}

}  // namespace verify
