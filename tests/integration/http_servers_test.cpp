// The adapters behind real HTTP servers in this process: cpp-httplib and Boost.Beast have to agree.
// Run by tests/integration/run.sh.
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/write.hpp>
#include <boost/beast/core/flat_buffer.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/read.hpp>
#include <boost/beast/http/write.hpp>

#include <fstream>
#include <future>
#include <thread>

#include "idempotency/adapters/beast.hpp"
#include "idempotency/adapters/httplib.hpp"
#include "stage_fixture.hpp"

namespace {

/// The service of these tests: one operation at /things, for every method.
struct Things {
    const idempotency::Stage& stage;
    idempotency::Authenticate authenticate;
    const idempotency::Operation& operation;
    idempotency::Handler handler;
};

class HttplibServer {
public:
    explicit HttplibServer(const Things& things) {
        const idempotency::HttplibAdapter adapter(things.stage, things.authenticate);
        idempotency::HttplibAdapter::configure(server_, 4);
        // An application has one of its own, for CORS or a log.
        server_.set_pre_routing_handler([](const httplib::Request&, httplib::Response& response) {
            response.set_header("Access-Control-Allow-Origin", "*");
            return httplib::Server::HandlerResponse::Unhandled;
        });
        server_.Get(path, adapter.wrap(things.operation, things.handler));
        server_.Post(path, adapter.wrap(things.operation, things.handler));
        server_.Delete(path, adapter.wrap(things.operation, things.handler));
        // Behind a middleware of the application, for which httplib reads the body.
        server_.Put(path,
                    [next = adapter.wrap(things.operation, things.handler)](
                        const httplib::Request& request, httplib::Response& response) { next(request, response); });
        port_ = server_.bind_to_any_port("127.0.0.1");
        thread_ = std::thread([this] { server_.listen_after_bind(); });
        while (!server_.is_running()) {  // it forgets a stop() that comes before
            std::this_thread::yield();
        }
    }
    ~HttplibServer() {
        server_.stop();
        thread_.join();
    }

    [[nodiscard]] int port() const { return port_; }

private:
    static constexpr const char* path = R"(/things(?:/(\d+))?)";

    httplib::Server server_;
    int port_ = 0;
    std::thread thread_;
};

/// One connection at a time.
class BeastServer {
public:
    explicit BeastServer(const Things& things) : things_(things), thread_([this] { serve(); }) {}
    ~BeastServer() {
        ::shutdown(acceptor_.native_handle(), SHUT_RDWR);
        thread_.join();
    }

    [[nodiscard]] int port() const { return acceptor_.local_endpoint().port(); }

private:
    using tcp = boost::asio::ip::tcp;

    void serve() {
        boost::system::error_code error;
        for (tcp::socket socket(context_); !acceptor_.accept(socket, error); socket = tcp::socket(context_)) {
            boost::beast::flat_buffer buffer;
            boost::beast::http::request_parser<boost::beast::http::string_body> parser;
            parser.body_limit(std::uint64_t{1} << 40);  // here the stage has the limit
            if (!read(socket, buffer, parser, error)) {
                continue;
            }
            const idempotency::BeastAdapter adapter(things_.stage, things_.authenticate);
            boost::beast::http::write(socket, adapter.handle(things_.operation, things_.handler, parser.release()),
                                      error);
        }
    }

    static bool read(tcp::socket& socket, boost::beast::flat_buffer& buffer, auto& parser,
                     boost::system::error_code& error) {
        boost::beast::http::read(socket, buffer, parser, error);
        return !error;
    }

    const Things things_;
    boost::asio::io_context context_;
    tcp::acceptor acceptor_{context_, tcp::endpoint(boost::asio::ip::make_address("127.0.0.1"), 0)};
    std::thread thread_;
};

template <typename Server>
class HttpServers : public StageTest {
protected:
    /// Starts the server with this handler, sends it a POST, and returns the response.
    httplib::Result post(const Handler& handler, const std::string& key, const httplib::Headers& more = {},
                         const std::string& body = "{}", const std::string& type = "application/json") {
        return with(handler, [&](httplib::Client& client) {
            httplib::Headers headers = more;
            if (!key.empty()) {
                headers.emplace("Idempotency-Key", key);
            }
            return client.Post("/things", headers, body, type);
        });
    }

    template <typename Send>
    httplib::Result with(const Handler& handler, Send send) {
        const Server server({*stage, [this](const Request&) { return actor; }, operation, handler});
        httplib::Client client("127.0.0.1", server.port());
        client.set_read_timeout(60, 0);
        return send(client);
    }

    /// A handler that writes an effect and returns this response.
    static Handler returning(Response response) {
        return [response](const Request&, Context& context) {
            context.transaction().execute("INSERT INTO effects VALUES ('made')");
            return response;
        };
    }

    static std::string part(const std::string& content) {
        return "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n" + content +
               "\r\n--x--\r\n";
    }
};

using Both = ::testing::Types<HttplibServer, BeastServer>;

/// The largest amount of memory that this process has used, in bytes.
std::size_t peak_memory() {
    std::ifstream status("/proc/self/status");
    for (std::string word; status >> word;) {
        if (word == "VmHWM:") {
            std::size_t kibibytes = 0;
            status >> kibibytes;
            return kibibytes * 1024;
        }
    }
    return 0;
}

}  // namespace

TYPED_TEST_SUITE(HttpServers, Both);

TYPED_TEST(HttpServers, RefuseAResponseHeaderWithALineFeed) {
    auto response = idempotency::http::Response::json(201, "{}");
    response.headers.set("X-Name", "a\r\nSet-Cookie: admin=1");
    for (const std::string& key : {std::string(), new_key()}) {
        const auto result = this->post(this->returning(response), key);
        ASSERT_TRUE(result);
        EXPECT_EQ(result->status, 500);
        EXPECT_FALSE(result->has_header("Set-Cookie"));
        EXPECT_EQ(this->effects(), 0);
    }
}

TYPED_TEST(HttpServers, SendNoBodyWithA204) {
    const auto handler = this->returning(idempotency::http::Response::json(204, R"({"deleted":true})"));
    const std::string key = new_key();
    for (const std::string& sent : {std::string(), key, key}) {
        const auto result = this->post(handler, sent);
        ASSERT_TRUE(result);
        EXPECT_EQ(result->status, 204);
        EXPECT_EQ(result->body, "");
        EXPECT_FALSE(result->has_header("Content-Type"));
    }
    EXPECT_EQ(this->effects(), 2);
}

TYPED_TEST(HttpServers, RefuseAnInvalidStatusBeforeTheCommit) {
    for (const int status : {-1, 0, 42, 101, 600, 1000}) {
        for (const std::string& key : {std::string(), new_key()}) {
            const auto result = this->post(this->returning({status, {}, ""}), key);
            ASSERT_TRUE(result) << status;
            EXPECT_EQ(result->status, 500) << status;
            EXPECT_EQ(this->effects(), 0);
        }
    }
}

TYPED_TEST(HttpServers, SendAProblemAfterAnyException) {
    const auto result = this->post([](const auto&, auto&) -> idempotency::http::Response { throw 42; },
                                   new_key());  // no std::exception
    ASSERT_TRUE(result);
    EXPECT_EQ(result->status, 500);
    EXPECT_EQ(result->get_header_value("Content-Type"), "application/problem+json");
}

TYPED_TEST(HttpServers, GiveTheBytesOfAnUploadToTheHandler) {
    const std::string key = new_key();
    const auto size = [](const auto& request, auto&) {
        return idempotency::http::Response::json(200, std::to_string(request.body.size()));
    };
    const auto upload = [&](const std::string& content) {
        return this->post(size, key, {}, this->part(content), "multipart/form-data; boundary=x");
    };
    const auto first = upload("one");
    ASSERT_TRUE(first);
    EXPECT_EQ(first->body, std::to_string(this->part("one").size()));
    EXPECT_EQ(upload("one")->get_header_value("Idempotent-Replay"), "true");
    EXPECT_EQ(upload("two")->status, 422);
}

TYPED_TEST(HttpServers, SendTheWholeResponseOfAWriteInSpiteOfARange) {
    const auto handler = this->returning(idempotency::http::Response::json(201, R"({"id": 1234})"));
    for (const char* range : {"bytes=0-3", "bytes=5000-6000"}) {
        const auto result = this->post(handler, new_key(), {{"Range", range}});
        ASSERT_TRUE(result);
        EXPECT_EQ(result->status, 201);
        EXPECT_EQ(result->body, R"({"id": 1234})");
    }
}

TYPED_TEST(HttpServers, ReadNoBodyWithoutALength) {
    const TypeParam server(
        {*this->stage, [this](const auto&) { return this->actor; }, this->operation, this->returning({204, {}, ""})});
    // Clients of libraries always send a length.
    boost::asio::ip::tcp::iostream raw("127.0.0.1", std::to_string(server.port()));
    raw << "POST /things HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: " << new_key() << "\r\n\r\n" << std::flush;
    std::string version;
    int status = 0;
    raw >> version >> status;
    EXPECT_EQ(status, 204);
}

TYPED_TEST(HttpServers, RefuseALargeChunkedBody) {
    const std::size_t before = peak_memory();
    const auto authenticate = [this](const auto&) { return this->actor; };
    const TypeParam server({*this->stage, authenticate, this->operation, this->creating()});
    boost::asio::io_context context;
    boost::asio::ip::tcp::socket socket(context);
    socket.connect({boost::asio::ip::make_address("127.0.0.1"), static_cast<std::uint16_t>(server.port())});
    boost::system::error_code closed;  // newer versions of httplib respond and close while the client still sends
    const auto send = [&](std::string_view text) { boost::asio::write(socket, boost::asio::buffer(text), closed); };
    send("POST /things HTTP/1.1\r\nHost: test\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n");
    const std::string mebibyte = "100000\r\n" + std::string(0x100000, 'x') + "\r\n";
    for (int i = 0; i < 200 && !closed; ++i) {
        send(mebibyte);
    }
    send("0\r\n\r\n");
    boost::beast::flat_buffer buffer;
    boost::beast::http::response<boost::beast::http::string_body> response;
    boost::beast::http::read(socket, buffer, response);
    EXPECT_EQ(response.result_int(), 413);
    EXPECT_EQ(this->runs, 0);
#ifndef __SANITIZE_ADDRESS__                         // it keeps memory that was freed
    if (std::is_same_v<TypeParam, HttplibServer>) {  // with Beast, the parser of the application has the limit
        EXPECT_LT(peak_memory() - before, std::size_t{64} * 1024 * 1024);
    }
#endif
}

TYPED_TEST(HttpServers, CommitAfterTheClientHasHungUp) {
    const std::string key = new_key();
    std::promise<void> begun;
    std::promise<void> hung_up;
    const auto handler = [&](const auto& request, auto& context) {
        begun.set_value();
        hung_up.get_future().wait();
        return this->creating()(request, context);
    };
    {
        const TypeParam server({*this->stage, [this](const auto&) { return this->actor; }, this->operation, handler});
        boost::asio::ip::tcp::iostream raw("127.0.0.1", std::to_string(server.port()));
        raw << "POST /things HTTP/1.1\r\nHost: test\r\nContent-Length: 2\r\nIdempotency-Key: " << key << "\r\n\r\n{}"
            << std::flush;
        begun.get_future().wait();
        raw.close();
        hung_up.set_value();
    }
    const auto retry = this->post(this->creating(), key);
    ASSERT_TRUE(retry);
    EXPECT_EQ(retry->get_header_value("Idempotent-Replay"), "true");
    EXPECT_EQ(this->effects(), 1);
}

TYPED_TEST(HttpServers, ReadTheKeyFromTheHeaderOfTheOptions) {
    this->options.header = "X-Request-Key";
    this->use(this->pool);
    const httplib::Headers key = {{"x-request-key", new_key()}};
    const auto upload = [&](const std::string& content) {
        return this->post(this->creating(), new_key(), key, this->part(content), "multipart/form-data; boundary=x");
    };
    EXPECT_EQ(upload("one")->status, 201);
    EXPECT_EQ(upload("one")->get_header_value("Idempotent-Replay"), "true");
    EXPECT_EQ(upload("two")->status, 422);
    EXPECT_EQ(this->effects(), 1);
}

TYPED_TEST(HttpServers, KeepTheKeysOfGuestsApart) {
    this->options.create_principals = true;
    this->use(this->pool);
    const auto by_cookie = [](const idempotency::http::Request& request) {
        return idempotency::Actor::guest(request.headers.get("Cookie").value());
    };
    const TypeParam server({*this->stage, by_cookie, this->operation, this->creating()});
    const std::string key = new_key();
    const auto order_of = [&](const char* cookie) {
        httplib::Client client("127.0.0.1", server.port());
        client.set_read_timeout(60, 0);
        return client.Post("/things", {{"Idempotency-Key", key}, {"Cookie", cookie}}, "{}", "application/json")->body;
    };
    const std::string first = order_of("session=a");
    EXPECT_NE(order_of("session=b"), first);
    EXPECT_EQ(order_of("session=a"), first);
    EXPECT_EQ(this->effects(), 2);
}

using HttplibServers = HttpServers<HttplibServer>;
using BeastServers = HttpServers<BeastServer>;

TEST_F(HttplibServers, GiveTheirRequestToTheHandler) {
    const auto result =
        with([](const Request&,
                Context&) { return Response::json(200, idempotency::HttplibAdapter::native().matches[1].str()); },
             [](httplib::Client& client) { return client.Post("/things/17"); });
    ASSERT_TRUE(result);
    EXPECT_EQ(result->body, "17");
}

TEST_F(HttplibServers, RefuseAnUploadThatHttplibHasTakenApart) {
    const auto result = with(creating(), [](httplib::Client& client) {
        return client.Put("/things", {{"Idempotency-Key", new_key()}}, part("one"), "multipart/form-data; boundary=x");
    });
    ASSERT_TRUE(result);
    EXPECT_EQ(result->status, 415);
    EXPECT_EQ(runs, 0);
}

TEST_F(HttplibServers, ReplayARetryThatIsCompressedAgain) {
    const std::string key = new_key();
    const auto post_compressed_at = [&](char time) {
        std::string body("\x1F\x8B\x08\0\0\0\0\0\x02\x03\xAB\xAE\x05\0\x43\xBF\xA6\xA3\x02\0\0\0", 22);  // {}
        body[4] = time;
        return post(creating(), key, {{"Content-Encoding", "gzip"}}, body);
    };
    EXPECT_EQ(post_compressed_at(1)->status, 201);
    EXPECT_EQ(post_compressed_at(2)->get_header_value("Idempotent-Replay"), "true");
    EXPECT_EQ(post(creating(), key)->get_header_value("Idempotent-Replay"), "true");
}

TEST_F(HttplibServers, GiveAnIdleClientOneSecond) {
    const auto result = with(creating(), [](httplib::Client& client) {
        client.set_keep_alive(true);
        return client.Post("/things");
    });
    ASSERT_TRUE(result);
    EXPECT_THAT(result->get_header_value("Keep-Alive"), ::testing::StartsWith("timeout=1,"));
}

TEST_F(BeastServers, LetAClientSendACompressedBodyAgain) {
    const std::string key = new_key();
    const auto compressed = post(creating(), key, {{"Content-Encoding", "gzip"}}, "\x1F\x8B");
    ASSERT_TRUE(compressed);
    EXPECT_EQ(compressed->status, 415);
    EXPECT_EQ(compressed->get_header_value("Accept-Encoding"), "identity");
    EXPECT_EQ(post(creating(), key)->status, 201);
}

TEST_F(BeastServers, RefuseAnEmptyKey) {
    const auto result = post(creating(), "", {{"Idempotency-Key", ""}});
    ASSERT_TRUE(result);
    EXPECT_EQ(result->status, 400);
}
