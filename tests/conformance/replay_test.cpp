// Conformance: a retry gets the stored response, and there is one effect. A key belongs to one request of one principal.
// Run by tests/conformance/run; needs a server that speaks the orders contract.
#include <future>

#include "conformance_test.hpp"

using Replay = ConformanceTest;
using ETag = ConformanceTest;
using Canonical = ConformanceTest;
using Reuse = ConformanceTest;
using PerPrincipal = ConformanceTest;
using OneTimeSecret = ConformanceTest;

TEST_F(Replay, ReturnsStoredResponseWithHeader) {
    const std::string key = new_key();
    const Result first = create(key);
    ASSERT_TRUE(first);
    EXPECT_EQ(first->status, 201);
    const json made = json::parse(first->body);
    EXPECT_EQ(made["version"], 1);
    EXPECT_EQ(made["sku"], sku);
    EXPECT_EQ(made["quantity"], 2);
    EXPECT_EQ(first->get_header_value("ETag"), "\"1\"");
    expect_same_response(first, create(key));
    EXPECT_EQ(effects(), 1);
}

TEST_F(Replay, KeepsA204WithoutBody) {
    const std::string id = id_of(create(new_key()));
    const std::string key = new_key();
    const Result first = remove(id, key);
    EXPECT_EQ(first->status, 204);
    EXPECT_EQ(first->body, "");
    EXPECT_FALSE(first->has_header("Content-Type"));
    expect_same_response(first, remove(id, key));
    EXPECT_EQ(effects(), 0);
}

TEST_F(ETag, FromVersion) {
    const std::string id = id_of(create(new_key()));
    const std::string key = new_key();
    const Result first = put(id, key, "\"1\"");
    EXPECT_EQ(first->status, 200);
    EXPECT_EQ(json::parse(first->body)["version"], 2);
    EXPECT_EQ(first->get_header_value("ETag"), "\"2\"");
    expect_same_response(first, put(id, key, "\"1\""));
}

TEST_F(Canonical, EquivalentJSONReplays) {
    const std::string key = new_key();
    const Result first = create(key);
    expect_same_response(first, create(key, "", R"( { "quantity" : 2.0, "sku":"\u0074)" + sku.substr(1) + "\" }"));
    expect_same_response(first, create(key, "", R"({"sku":")" + sku + R"(","quantity":20e-1})"));
    EXPECT_EQ(effects(), 1);
}

TEST_F(Reuse, AQueryIsRefused) {
    expect_problem(post("/api/v1/orders?dry_run=true", headers(new_key()), order()), 400, "validation_failed");
    EXPECT_EQ(effects(), 0);
}

TEST_F(Reuse, DifferentBody422) {
    const std::string key = new_key();
    const Result first = create(key);
    const Result other = create(key, "", order(3));
    expect_problem(other, 422, "idempotency_key_reuse");
    EXPECT_FALSE(is_replay(other));
    expect_same_response(first, create(key));
    EXPECT_EQ(effects(), 1);
}

TEST_F(Reuse, DifferentPath422) {
    const std::string key = new_key();
    create(key);
    expect_problem(post("/api/v1/tokens", headers(key), ""), 422, "idempotency_key_reuse");
    expect_problem(put(new_key(), key, "\"1\"", order()), 422, "idempotency_key_reuse");
    const std::string of_a_path = new_key();
    remove("%6Eo-uuid", of_a_path);
    expect_problem(remove("no-uuid", of_a_path), 422, "idempotency_key_reuse");  // compared as it was sent
}

TEST_F(PerPrincipal, SameKeyIndependent) {
    const std::string key = new_key();
    const Result ours = create(key);
    std::swap(principal, other_principal);
    EXPECT_EQ(effects(), 0);
    const Result theirs = create(key, "", order(3));
    EXPECT_EQ(theirs->status, 201);
    EXPECT_NE(id_of(theirs), id_of(ours));
    expect_same_response(theirs, create(key, "", order(3)));
    std::swap(principal, other_principal);
    expect_same_response(ours, create(key));
    EXPECT_EQ(effects(), 1);
}

TEST_F(OneTimeSecret, NotStoredReplay409) {
    const std::string key = new_key();
    const Result first = post("/api/v1/tokens", headers(key), "");
    EXPECT_EQ(first->status, 201);
    const auto secret = json::parse(first->body)["secret"].get<std::string>();
    const Result replay = post("/api/v1/tokens", headers(key), "");
    expect_problem(replay, 409, "conflict");
    EXPECT_TRUE(is_replay(replay));
    EXPECT_EQ(json::parse(replay->body)["reason"], "one_time_secret");
    EXPECT_EQ(replay->body.find(secret), std::string::npos);
}

namespace {

constexpr int clients = 200;

class Concurrent : public ConformanceTest {
protected:
    /// Sends the same request many times at once. As clients do, each tries again until it gets a final response.
    std::vector<Result> at_once(const std::string& key, const std::string& behaviour = "") const {
        const auto final_response = [&] {
            for (;;) {
                Result result = create(key, behaviour);
                if (result.error() == httplib::Error::Write) {
                    continue;  // on a slow machine, the server closes a connection that is idle before its request
                }
                if (!result || result->get_header_value("Retry-After").empty()) {
                    return result;
                }
            }
        };
        std::vector<std::future<Result>> sent;
        for (int i = 0; i < clients; ++i) {
            sent.push_back(std::async(std::launch::async, final_response));
        }
        std::vector<Result> results;
        for (auto& one : sent) {
            results.push_back(one.get());
        }
        return results;
    }
};

}  // namespace

TEST_F(Concurrent, ExactlyOneEffect) {
    const std::vector<Result> results = at_once(new_key());
    for (const Result& result : results) {
        ASSERT_TRUE(result) << httplib::to_string(result.error());
        EXPECT_EQ(result->status, 201);
        EXPECT_EQ(result->body, results[0]->body);
    }
    EXPECT_EQ(std::ranges::count_if(results, is_replay), clients - 1);
    EXPECT_EQ(effects(), 1);
}

TEST_F(Concurrent, AFinalErrorIsOneResponseForAll) {
    const std::vector<Result> results = at_once(new_key(), "status=409");
    for (const Result& result : results) {
        ASSERT_TRUE(result) << httplib::to_string(result.error());
        expect_problem(result, 409, "demo_status");
        EXPECT_EQ(result->body, results[0]->body);  // with the id of the one request that ran
    }
    EXPECT_EQ(std::ranges::count_if(results, is_replay), clients - 1);
    EXPECT_EQ(effects(), 0);
}
