// A service on Pistache and plain libpq, which AtMostOnce makes safe to retry. Copy the first part into your service.
//
//     g++ -std=c++23 existing_pistache.cpp $(pkg-config --cflags --libs idempotency libpistache libpq) -pthread
//     export IDEMPOTENCY_SECRET=$(openssl rand -hex 32)
//
// With the Pistache of Debian 12, add -Wno-template-body, because GCC finds an error in one of its unused templates.
#include <idempotency/at_most_once.hpp>

#include <libpq-fe.h>
#include <pistache/endpoint.h>
#include <pistache/router.h>

#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdint>
#include <exception>
#include <functional>
#include <memory>
#include <sstream>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>

namespace Http = Pistache::Http;
namespace Rest = Pistache::Rest;

// The glue between Pistache and AtMostOnce.

/// Takes the place of Http::ResponseWriter in your handlers. Pistache's writer sends at once and is final, but the
/// client must not get a response before it is stored. A handler has to call send() before it returns.
class HeldResponse {
public:
    Http::Header::Collection& headers() { return headers_; }

    void send(Http::Code code, std::string body = "", const Http::Mime::MediaType& type = {}) {
        response_ = {static_cast<int>(code), {}, std::move(body)};
        for (const auto& header : headers_.list()) {
            std::ostringstream value;
            header->write(value);
            response_.headers.add(header->name(), value.str());
        }
        if (type.isValid()) {
            response_.headers.set("Content-Type", type.toString());
        }
    }

    idempotency::http::Response take() { return std::move(response_); }

private:
    Http::Header::Collection headers_;
    idempotency::http::Response response_{500, {}, {}};
};

/// A header with any name, because Pistache does not send the raw headers of a response.
class TextHeader : public Http::Header::Header {
public:
    TextHeader(std::string name, std::string value) : name_(std::move(name)), value_(std::move(value)) {}

    const char* name() const override { return name_.c_str(); }
    void write(std::ostream& stream) const override { stream << value_; }
    std::uint64_t hash() const override { return 0; }

private:
    std::string name_;
    std::string value_;
};

/// Returns what Pistache sends for a thrown HttpError. Any other exception stays a failure.
idempotency::http::Response response_of_exception(const std::exception_ptr& exception) {
    try {
        std::rethrow_exception(exception);
    } catch (const Http::HttpError& error) {
        return {error.code(), {}, error.reason()};
    }
}

idempotency::Actor sender_of(const idempotency::http::Request& request) {
    return idempotency::Actor::of(request.headers.get("User").value_or(""));  // your login
}

std::atomic<bool> must_stop = false;  ///< set by SIGTERM

/// Counts a request until its response is sent, because Pistache's shutdown() drops unsent responses.
struct RunningRequest {
    RunningRequest() { ++count; }
    RunningRequest(const RunningRequest&) = delete;
    RunningRequest& operator=(const RunningRequest&) = delete;
    ~RunningRequest() { --count; }

    static inline std::atomic<int> count = 0;
};

/// Makes the handler of a route. `once` must outlive the server.
Rest::Route::Handler protect(const idempotency::AtMostOnce& once, const idempotency::Operation& operation,
                             const std::function<void(const Rest::Request&, HeldResponse&)>& handler) {
    return [&once, operation, handler](const Rest::Request& request, Http::ResponseWriter writer) {
        const auto running = std::make_shared<RunningRequest>();  // before the check, so that main() cannot miss it
        if (must_stop) {
            throw Http::HttpError(Http::Code::Service_Unavailable, "The server is stopping. Retry later.");
        }
        idempotency::http::Request plain{
            Http::methodString(request.method()), request.resource() + request.query().as_str(), {}, request.body()};
        for (const auto& [name, header] : request.headers().rawList()) {
            plain.headers.add(name, header.value());
        }
        const idempotency::http::Response response = once.handle(operation, sender_of(plain), plain, [&] {
            HeldResponse held;
            handler(request, held);
            return held.take();
        });
        for (const auto& [name, value] : response.headers) {
            writer.headers().add(std::make_shared<TextHeader>(name, value));
        }
        writer.send(static_cast<Http::Code>(response.status), response.body)
            .then([running](ssize_t) {}, Pistache::Async::IgnoreException);
        return Rest::Route::Result::Ok;
    };
}

// The service. Only the type of `response` in its handlers, and main(), have changed for AtMostOnce.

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
        throw Http::HttpError(Http::Code::Bad_Request, "Send a sku and a quantity.");
    }
    throw std::runtime_error("The database has failed.");
}

void post_order(const Rest::Request& request, HeldResponse& response) {
    if (query("SELECT count(*) >= $1 FROM orders", "1000") == "t") {
        throw Http::HttpError(Http::Code::Too_Many_Requests, "Too many orders are waiting.");
    }
    const std::string order =
        query("INSERT INTO orders SELECT * FROM json_populate_record(NULL::orders, $1) RETURNING to_json(orders)",
              request.body());
    response.headers().add<Http::Header::Location>("/orders");
    response.send(Http::Code::Created, order, MIME(Application, Json));
}

void delete_orders(const Rest::Request& request, HeldResponse& response) {
    const std::string sku = request.param(":sku").as<std::string>();
    const bool was_there = !query("DELETE FROM orders WHERE sku = $1 RETURNING true", sku).empty();
    response.send(was_there ? Http::Code::No_Content : Http::Code::Not_Found);
}

int main() {
    idempotency::Pool pool("dbname=shop");
    const idempotency::AtMostOnce once(pool, {}, response_of_exception);

    Rest::Router router;
    router.post("/orders", protect(once, {.action = "orders.create"}, post_order));
    router.del("/orders/:sku", protect(once, {.action = "orders.delete"}, delete_orders));

    // A retry that waits for its first request holds up all connections of its thread, and the default is one thread.
    Http::Endpoint server(Pistache::Address("127.0.0.1:8080"));
    server.init(Http::Endpoint::options().threads(16).flags(Pistache::Tcp::Options::ReuseAddr));
    server.setHandler(router.handler());

    // On SIGTERM, refuse new requests, and let the running ones finish.
    std::signal(SIGTERM, [](int) { must_stop = true; });
    server.serveThreaded();
    while (!must_stop || RunningRequest::count > 0) {
        std::this_thread::sleep_for(std::chrono::milliseconds(100));
    }
    server.shutdown();
}
