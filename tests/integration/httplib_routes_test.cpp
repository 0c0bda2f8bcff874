// HttplibAdapter::add registers a Route, whose handler reads its path parameters by name.
#include <thread>

#include "idempotency/adapters/httplib.hpp"
#include "stage_fixture.hpp"

namespace {

class HttplibRoutes : public StageTest {
protected:
    HttplibRoutes() {
        idempotency::HttplibAdapter::configure(server, 2);
        const Handler echo = [](const Request& made, Context&) {
            return Response::json(200, json(made.path_parameters).dump());
        };
        for (const char* const method : {"GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}) {
            adapter.add(server, {method, "/v1.0/orders/{id}/:items(+)/{n}", {.action = "echo"}}, echo);
        }
        port = server.bind_to_any_port("127.0.0.1");
        thread = std::jthread([this] { server.listen_after_bind(); });
        while (!server.is_running()) {  // it forgets a stop() that comes before
            std::this_thread::yield();
        }
    }
    ~HttplibRoutes() override { server.stop(); }

    /// @return the body of a 200, or else the status
    [[nodiscard]] std::string call(const char* method, const char* target, const char* type = "text/plain") const {
        httplib::Request sent;
        sent.method = method;
        sent.path = target;
        sent.set_header("Content-Type", type);
        httplib::Client client("127.0.0.1", port);
        client.set_read_timeout(60, 0);
        const httplib::Result result = client.send(sent);
        return result->status == 200 ? result->body : std::to_string(result->status);
    }

    idempotency::HttplibAdapter adapter{*stage, [this](const Request&) { return actor; }};
    httplib::Server server;
    int port = 0;
    std::jthread thread;
};

TEST_F(HttplibRoutes, GiveTheirParametersToTheHandler) {
    for (const char* const method : {"GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}) {
        EXPECT_EQ(call(method, "/v1.0/orders/a%20b/:items(+)/2"), R"({"id":"a b","n":"2"})") << method;
    }
    EXPECT_EQ(call("POST", "/v1.0/orders/1/:items(+)/2", "multipart/form-data; boundary=x"), R"({"id":"1","n":"2"})");
}

TEST_F(HttplibRoutes, TakeNoOtherPath) {
    EXPECT_EQ(call("GET", "/v1x0/orders/1/:items(+)/2"), "404");
    EXPECT_EQ(call("GET", "/v1.0/orders%2F1/:items(+)/2"), "404");
}

TEST_F(HttplibRoutes, NeedAMethodThatHttplibHas) {
    EXPECT_THROW(adapter.add(server, {"TRACE", "/", {}}), idempotency::ProgramError);
}

}  // namespace
