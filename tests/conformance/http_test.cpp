// Conformance: the header Idempotency-Key, and what a client of HTTP expects around it.
// Run by tests/conformance/run; needs a server that speaks the orders contract.
#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <memory>

#include "conformance_test.hpp"

using InvalidKey = ConformanceTest;
using Ignored = ConformanceTest;

class Http : public ConformanceTest {
protected:
    /// An order for requests that the client library refuses to send, or gives up.
    /// @param key the whole value of the header
    [[nodiscard]] std::string create_by_hand(const std::string& key, const std::string& body) const {
        const std::string host = authority();
        const std::string request =
            "POST /api/v1/orders HTTP/1.1\r\nHost: " + host + "\r\nAuthorization: Bearer " + principal +
            "\r\nIdempotency-Key: " + key +
            "\r\nContent-Type: application/json\r\nContent-Length: " + std::to_string(body.size()) +
            "\r\nConnection: close\r\n\r\n" + body;
        const int server = connect_to(host);
        // The response is there even if the server refuses the rest of the request.
        (void)::send(server, request.data(), request.size(), MSG_NOSIGNAL);
        std::string response;
        std::array<char, 4096> piece{};
        for (ssize_t size = 0; (size = ::read(server, piece.data(), piece.size())) > 0;) {
            response.append(piece.data(), static_cast<std::size_t>(size));
        }
        ::close(server);
        return response;
    }

private:
    /// @return a socket that is connected to HOST:PORT
    static int connect_to(const std::string& authority) {
        const auto colon = authority.rfind(':');
        addrinfo wanted{};
        wanted.ai_socktype = SOCK_STREAM;
        addrinfo* found = nullptr;
        (void)getaddrinfo(authority.substr(0, colon).c_str(), authority.substr(colon + 1).c_str(), &wanted, &found);
        const std::unique_ptr<addrinfo, void (*)(addrinfo*)> addresses(found, freeaddrinfo);
        for (const addrinfo* address = found; address != nullptr; address = address->ai_next) {
            const int server = ::socket(address->ai_family, SOCK_STREAM, 0);
            if (::connect(server, address->ai_addr, address->ai_addrlen) == 0) {
                return server;
            }
            ::close(server);
        }
        throw std::runtime_error("cannot connect to " + authority);
    }
};

TEST_F(InvalidKey, 400) {
    Headers twice = headers(new_key());
    twice.emplace("Idempotency-Key", new_key());
    std::vector<Result> results;
    results.push_back(post("/api/v1/orders", twice, order()));
    for (const std::string& key : {std::string("nope"), new_key() + ", " + new_key(), '"' + new_key() + "\";A=1",
                                   std::string("9b0c2d6a-1111-4222-8333-444455556666")}) {
        results.push_back(create(key));
        results.push_back(put(new_key(), key, "\"1\""));
        results.push_back(remove(new_key(), key));
        results.push_back(post("/api/v1/tokens", headers(key), ""));
    }
    for (const Result& result : results) {
        expect_problem(result, 400, "validation_failed");
        const json error = json::parse(result->body)["errors"][0];
        EXPECT_EQ(error["pointer"], "#header/Idempotency-Key");
        EXPECT_EQ(error["code"], "invalid_format");
    }
    EXPECT_EQ(effects(), 0);
}

TEST_F(Http, KeyIsOneHoweverItIsWritten) {
    const std::string key = new_key();
    const Result first = create(key);
    std::string upper = key;
    std::ranges::transform(upper, upper.begin(), [](unsigned char c) { return std::toupper(c); });
    expect_same_response(first, create('"' + upper + '"'));
    // Newer versions of the client library refuse to send white space around it.
    const std::string response = create_by_hand(" \t " + key + " \t", order());
    EXPECT_THAT(response, ::testing::HasSubstr(" 201 "));
    EXPECT_THAT(response, ::testing::ContainsRegex("[Ii]dempotent-[Rr]eplay: true"));
    EXPECT_EQ(effects(), 1);
}

TEST_F(Ignored, OperationWithoutKeyParameter) {
    const std::string key = new_key();
    const Result first = post("/api/v1/notes", headers(key), R"({"text":"hello"})");
    EXPECT_EQ(first->status, 201);
    const Result second = post("/api/v1/notes", headers(key), R"({"text":"hello"})");
    EXPECT_EQ(second->status, 201);
    EXPECT_NE(second->body, first->body);
    EXPECT_FALSE(is_replay(second));
    EXPECT_EQ(post("/api/v1/notes", headers("not a key"), R"({"text":"hello"})")->status, 201);
}

TEST_F(Http, WithoutAKeyEveryRequestRuns) {
    for (int i = 0; i < 2; ++i) {
        const Result result = create("");
        EXPECT_EQ(result->status, 201);
        EXPECT_FALSE(is_replay(result));
    }
    expect_problem(create("", "status=404"), 404, "demo_status");
    EXPECT_EQ(effects(), 2);
}

TEST_F(Http, ErrorsOfAnyRequestAreProblems) {
    EXPECT_EQ(client().Get("/health")->status, 200);
    expect_problem(post("/api/v1/orders", {{"Idempotency-Key", new_key()}}, order()), 401, "unauthorized");
    expect_problem(client().Get("/nope", headers()), 404, "not_found");
    const Result not_allowed = client().Get("/api/v1/tokens", headers());
    expect_problem(not_allowed, 405, "method_not_allowed");
    EXPECT_EQ(not_allowed->get_header_value("Allow"), "POST");
    expect_problem(create(new_key(), "", "{"), 400, "invalid_json");
    expect_problem(create(new_key(), "", "{}"), 400, "validation_failed");
}

TEST_F(Http, BodyOverTheLimitIs413AndTheKeyIsFree) {
    const std::string key = new_key();
    // More than the sockets hold: some servers respond and close while the client still sends.
    const std::string large = R"({"sku":")" + std::string(16 * 1024 * 1024, 'x') + R"(","quantity":1})";
    const std::string response = create_by_hand(key, large);
    EXPECT_THAT(response, ::testing::HasSubstr(" 413 "));
    EXPECT_THAT(response, ::testing::HasSubstr("application/problem+json"));
    EXPECT_THAT(response, ::testing::HasSubstr(R"("content_too_large")"));
    EXPECT_EQ(create(key)->status, 201);
}

TEST_F(Http, ChunkedBodyHasTheSameFingerprint) {
    const std::string key = new_key();
    const Result first = create(key);
    const std::string body = order();
    const auto in_two_chunks = [&](std::size_t, httplib::DataSink& sink) {
        sink.write(body.data(), 13);
        sink.write(body.data() + 13, body.size() - 13);
        sink.done();
        return true;
    };
    expect_same_response(first, client().Post("/api/v1/orders", headers(key), in_two_chunks, "application/json"));
}

TEST_F(Http, RequestWithoutLengthAndBodyGetsAResponseAtOnce) {
    httplib::Client one = client();
    one.set_read_timeout(4, 0);  // a server that waits for a body would take its own timeout
    httplib::Request request;
    request.method = "POST";
    request.path = "/api/v1/tokens";
    request.headers = headers(new_key());
    const Result result = one.send(request);
    ASSERT_TRUE(result);
    EXPECT_EQ(result->status, 201);
}

TEST_F(Http, MetricsCountReplays) {
    const std::string line = R"(idempotency_events_total{action="orders.create",event="replayed",status="201"} )";
    const auto replays = [&] {
        const std::string text = client().Get("/metrics")->body;
        const std::size_t at = text.find(line);
        return at == std::string::npos ? 0 : std::stoi(text.substr(at + line.size()));
    };
    const std::string key = new_key();
    create(key);
    const int before = replays();
    create(key);
    create(key);
    EXPECT_EQ(replays(), before + 2);
}
