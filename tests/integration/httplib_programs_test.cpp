// Programs that mix operations with routes and limits of their own on cpp-httplib.
// Run by tests/integration/run.sh.
#include <array>
#include <csignal>
#include <future>
#include <thread>

#include "idempotency/adapters/httplib.hpp"
#include "stage_fixture.hpp"

std::string path_in_hidden_library();

namespace {

class HttplibProgram : public StageTest {
protected:
    using HttplibAdapter = idempotency::HttplibAdapter;

    static constexpr std::size_t mebibyte = std::size_t{1} << 20;

    HttplibProgram() { std::signal(SIGPIPE, SIG_IGN); }
    ~HttplibProgram() override {
        if (thread_.joinable()) {
            server.stop();
            thread_.join();
        }
    }

    /// An operation that responds with 201 and the size of the body.
    [[nodiscard]] idempotency::HttplibHandler measuring() const {
        return adapter.wrap(operation, [](const Request& made, Context& context) {
            write(context.transaction(), "order");
            return Response::json(201, std::to_string(made.body.size()));
        });
    }

    /// A route of the application that responds with 200 and the size of the body.
    static void own(const httplib::Request& made, httplib::Response& response) {
        response.set_content(std::to_string(made.body.size()), "text/plain");
    }

    /// Starts the server if it does not run yet.
    [[nodiscard]] httplib::Client client() {
        if (!thread_.joinable()) {
            port_ = server.bind_to_any_port("127.0.0.1");
            thread_ = std::thread([this] { server.listen_after_bind(); });
            while (!server.is_running()) {  // it forgets a stop() that comes before
                std::this_thread::yield();
            }
        }
        httplib::Client made("127.0.0.1", port_);
        made.set_read_timeout(60, 0);
        made.set_default_headers({{"Idempotency-Key", new_key()}});
        return made;
    }

    /// @return the status and the body
    [[nodiscard]] static std::string summary(const httplib::Result& result) {
        return result ? std::to_string(result->status) + " " + result->body : "no response";
    }

    [[nodiscard]] std::string post(const std::string& path, const std::string& body,
                                   const std::string& type = "text/plain") {
        return summary(client().Post(path, body, type));
    }

    const HttplibAdapter adapter{*stage, [this](const Request&) { return actor; }};
    httplib::Server server;
    const std::string upload_type = "multipart/form-data; boundary=x";
    const std::string upload =
        "--x\r\nContent-Disposition: form-data; name=\"f\"; filename=\"f\"\r\n\r\none\r\n--x--\r\n";
    const std::string form_type = "application/x-www-form-urlencoded";

private:
    int port_ = 0;
    std::thread thread_;
};

/// Refuses /orders/purge, and a body that asks for a purge.
/// httplib 0.11 has no check between its routing and a handler.
template <typename Server>
void guard_purges(Server& server) {
    const auto guard = [](const auto& request, httplib::Response& response) {
        bool is_purge = request.body == "purge";
        if constexpr (requires { request.matched_route; }) {
            is_purge |= request.matched_route == "/orders/purge";
        } else {
            is_purge |= request.path == "/orders/purge";
        }
        if (!is_purge) {
            return Server::HandlerResponse::Unhandled;
        }
        response.status = 403;
        return Server::HandlerResponse::Handled;
    };
    if constexpr (requires { server.set_pre_request_handler(guard); }) {
        server.set_pre_request_handler(guard);
    } else {
        server.set_pre_routing_handler(guard);
    }
}

}  // namespace

TEST_F(HttplibProgram, KeepsTheGuardOfItsEarlierRoute) {
    HttplibAdapter::configure(server, 2);
    guard_purges(server);
    server.Post("/orders/purge", own).Post("/orders/batch", own).Post("/orders/([^/]+)", measuring());
    server.Put("/orders/batch", own);  // without an operation behind it. Only some versions show the body to a guard.
    EXPECT_EQ(post("/orders/purge", ""), "403 ");
    EXPECT_EQ(post("/orders/batch", "purge"), summary(client().Put("/orders/batch", "purge", "text/plain")));
    EXPECT_EQ(post("/orders/batch", "abc"), "200 3");
    EXPECT_EQ(post("/orders/7", "abc"), "201 3");
}

TEST_F(HttplibProgram, KeepsTheCookieOfItsHookBesideThoseOfAnOperation) {
    server.set_pre_routing_handler([](const httplib::Request&, httplib::Response& response) {
        response.set_header("Set-Cookie", "session=1");
        return httplib::Server::HandlerResponse::Unhandled;
    });
    server.set_post_routing_handler([](const httplib::Request&, httplib::Response& response) {
        std::string in_order;  // the client has a hash table in some versions
        for (auto [line, end] = response.headers.equal_range("Set-Cookie"); line != end; ++line) {
            in_order += line->second + ",";
        }
        response.set_header("Cookies", in_order);
    });
    server.Post("/orders", adapter.wrap(operation, [](const Request&, Context&) {
        Response response = created();
        response.headers.add("set-cookie", "basket=2");
        response.headers.add("Set-Cookie", "theme=3");
        return response;
    }));
    EXPECT_EQ(client().Post("/orders")->get_header_value("Cookies"), "session=1,basket=2,theme=3,");
}

TEST_F(HttplibProgram, KeepsTheOrderOfItsRoutes) {
    HttplibAdapter::configure(server, 2);
    server.Post("/orders/preview", own).Post("/orders/([^/]+)", measuring()).Post(".*", own);
    server.Put("/orders/preview", own).Put("/orders/([^/]+)", measuring());
    server.Patch("/orders/preview", own).Patch("/orders/([^/]+)", measuring());
    server.Delete("/orders/preview", own).Delete("/orders/([^/]+)", measuring());
    for (const auto& [path, status] : {std::pair("/orders/preview", "200"), std::pair("/orders/7", "201")}) {
        EXPECT_EQ(post(path, "abc"), status + std::string(" 3"));
        EXPECT_EQ(summary(client().Put(path, "abc", "text/plain")), status + std::string(" 3"));
        EXPECT_EQ(summary(client().Patch(path, "abc", "text/plain")), status + std::string(" 3"));
        EXPECT_EQ(summary(client().Delete(path)), status + std::string(" 0"));
    }
    EXPECT_EQ(post("/other", "abc"), "200 3");
}

TEST_F(HttplibProgram, KeepsTheOrderOfItsRoutesWithoutConfigure) {
    server.Post("/orders/preview", own).Post("/orders/([^/]+)", measuring());
    EXPECT_EQ(post("/orders/preview", "abc"), "200 3");
    EXPECT_EQ(post("/orders/7", "abc"), "201 3");
}

TEST_F(HttplibProgram, GivesItsEarlierRouteTheRequestAsHttplibReadsIt) {
    HttplibAdapter::configure(server, 2);
    server.Post("/orders/(pre)view", [](const httplib::Request& made, httplib::Response& response) {
        response.set_content(made.matches[1].str() + ":" + made.get_param_value("a") + ":" + made.body, "text/plain");
    });
    server.Post("/orders/([^/]+)", measuring());
    EXPECT_EQ(post("/orders/preview", "a=1", form_type), "200 pre:1:a=1");
    EXPECT_EQ(post("/orders/preview", upload, upload_type), "200 pre::") << "httplib has taken it apart";
    EXPECT_EQ(post("/orders/preview", "no parts", upload_type), "400 ");
    const auto in_chunks = [](std::size_t, httplib::DataSink& sink) {
        sink.write("a=2", 3);
        sink.done();
        return true;
    };
    EXPECT_EQ(summary(client().Post("/orders/preview", in_chunks, form_type)), "200 pre:2:a=2");
}

TEST_F(HttplibProgram, GivesUploadsLargeFormsAndThePathToAnOperationBehindItsOwnRoute) {
    HttplibAdapter::configure(server, 2);
    server.Post("/orders/preview", own);
    server.Post("/orders/([^/]+)", adapter.wrap(operation, [](const Request& made, Context&) {
        return Response::json(201, HttplibAdapter::native().matches[1].str() + "." + std::to_string(made.body.size()));
    }));
    EXPECT_EQ(post("/orders/7", upload, upload_type), "201 7." + std::to_string(upload.size()));
    EXPECT_EQ(post("/orders/7", std::string(20'001, 'a'), form_type), "201 7.20001");
}

TEST_F(HttplibProgram, GivesTheRequestToASharedLibraryWithHiddenVisibility) {
    server.Post("/orders", adapter.wrap(operation, [](const Request&, Context&) {
        return Response::json(201, json(path_in_hidden_library()).dump());
    }));
    EXPECT_EQ(post("/orders", ""), R"(201 "/orders")");
    std::thread([] { EXPECT_THROW(path_in_hidden_library(), idempotency::ProgramError); }).join();
}

TEST_F(HttplibProgram, CanRegisterAnOperationAsAReaderWithoutConfigure) {
    server.Post("/orders", httplib::Server::HandlerWithContentReader(measuring()));
    EXPECT_EQ(post("/orders", upload, upload_type), "201 " + std::to_string(upload.size()));
}

TEST_F(HttplibProgram, KeepsItsOwnLargeLimit) {
    server.set_payload_max_length(100 * mebibyte);
    HttplibAdapter::configure(server, 2);
    server.Post("/own", own);
    EXPECT_EQ(post("/own", std::string(17 * mebibyte, 'x')), "200 " + std::to_string(17 * mebibyte));
}

TEST_F(HttplibProgram, KeepsItsOwnSmallLimit) {
    HttplibAdapter::configure(server, 2);
    server.set_payload_max_length(100);
    server.Post("/own", own).Post("/orders", measuring());
    EXPECT_THAT(post("/own", std::string(101, 'x')), ::testing::StartsWith("413"));
    EXPECT_THAT(post("/orders", std::string(101, 'x')), ::testing::StartsWith("413"));
}

TEST_F(HttplibProgram, HasTheLimitOfConfigureUnlessAnOperationTakesMore) {
    HttplibAdapter::configure(server, 2, 100);
    operation.body_limit = 2 * mebibyte;
    server.Post("/own", own).Post("/orders", measuring());
    if (std::string_view(CPPHTTPLIB_VERSION) != "0.11.4") {  // newer versions can remove the body of the 413
        server.set_error_handler([&](const httplib::Request& made, httplib::Response& response) {
            adapter.refuse(made, response, {response.status, "content_too_large", "The body is too large."});
        });
    }
    EXPECT_EQ(post("/orders", std::string(2 * mebibyte, 'x')), "201 " + std::to_string(2 * mebibyte));
    EXPECT_THAT(post("/orders", std::string(2 * mebibyte + 1, 'x')), ::testing::HasSubstr("content_too_large"));
    EXPECT_THAT(post("/own", std::string(2 * mebibyte + 1, 'x')), ::testing::StartsWith("413"));
}

TEST_F(HttplibProgram, ServesAsManyRequestsAtOnceAsItWasGivenThreads) {
    std::array<std::promise<void>, 3> entered;
    std::promise<void> may_leave;
    const std::shared_future<void> leave = may_leave.get_future();
    HttplibAdapter::configure(server, 2);
    server.Post("/own", [&](const httplib::Request& made, httplib::Response& response) {
        entered.at(runs++).set_value();
        leave.wait();
        own(made, response);
    });
    EXPECT_THAT(post("/none", "x"), ::testing::StartsWith("404"));  // starts the server
    std::array<std::future<std::string>, 3> responses;
    for (std::future<std::string>& response : responses) {
        response = std::async(std::launch::async, [this] { return post("/own", "x"); });
    }
    EXPECT_EQ(entered[1].get_future().wait_for(std::chrono::seconds(30)), std::future_status::ready);
    EXPECT_EQ(entered[2].get_future().wait_for(std::chrono::milliseconds(500)), std::future_status::timeout);
    may_leave.set_value();
    for (std::future<std::string>& response : responses) {
        EXPECT_EQ(response.get(), "200 1");
    }
}
