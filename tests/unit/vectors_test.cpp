// The rules that every library has a copy of, against keys.json, local_state.json, responses.json and
// log_text.json in tests/vectors.
#include <fstream>
#include <map>
#include <regex>
#include <stdexcept>

#include "idempotency/core/key.hpp"
#include "exchange_fixture.hpp"
#include "src/log/log_text.hpp"
#include "src/sql_text/sql_text.hpp"

namespace exchange_test {
namespace {

using Vectors = ExchangeTest;

json vectors_in(const std::string& file, const std::string& list) {
    const json vectors = json::parse(std::ifstream(SOURCE_FOLDER "/tests/vectors/" + file)).at(list);
    EXPECT_FALSE(vectors.empty());
    return vectors;
}

/// JSON has no bytes, so a vector writes each as the character with its number.
std::string latin1_of(std::string_view utf8) {
    std::string bytes;
    for (std::size_t at = 0; at < utf8.size(); ++at) {
        const auto lead = static_cast<unsigned char>(utf8[at]);
        bytes += static_cast<char>(lead < 0x80 ? lead : (lead << 6) | (utf8[++at] & 0x3F));
    }
    return bytes;
}

TEST_F(Vectors, DerivedKeys) {
    for (const json& vector : vectors_in("keys.json", "derived")) {
        const std::vector<std::string> strings = vector["parts"];
        const std::vector<std::string_view> parts(strings.begin(), strings.end());
        EXPECT_EQ(derived_key(parts).to_string(), vector["key"].get<std::string>()) << vector["name"];
    }
}

TEST_F(Vectors, PrincipalsOfUsers) {
    for (const json& vector : vectors_in("keys.json", "users")) {
        const std::string id = vector["id"];
        const Actor actor =
            vector["tenant"].is_null() ? Actor::of(id) : Actor::of(id, vector["tenant"].get<std::string>());
        EXPECT_EQ(actor.principal_id.value().to_string(), vector["principal"].get<std::string>()) << vector["name"];
    }
}

TEST_F(Vectors, HeadersReachTheServerAsText) {
    for (const json& vector : vectors_in("keys.json", "headers")) {
        request.headers.set("Idempotency-Key", latin1_of(vector["header"].get<std::string>()));
        Driven driven(Exchange(service, operation, request));
        driven.start();
        ASSERT_EQ(driven.begins(), "open");
        // This library sends DEL in place of U+FFFD, since every encoding has it. No format of keys allows either.
        const std::string key = std::regex_replace(vector["key"].get<std::string>(), std::regex("\uFFFD"), "\x7F");
        EXPECT_EQ(driven.argument(0)["key"], key) << vector["name"];
    }
}

TEST_F(Vectors, AdvisoryLocks) {
    for (const json& vector : vectors_in("local_state.json", "locks")) {
        const std::string sql = vector["sql"];
        EXPECT_EQ(takes_advisory_lock(sql), vector["takes"]) << vector["name"];
        EXPECT_EQ(releases_advisory_lock(sql), vector["releases"]) << vector["name"];
    }
}

TEST_F(Vectors, ProblemsOfTheLibrary) {
    std::map<std::string, http::Response> responses;

    Driven& busy = running();
    busy.fails("53300");
    responses["service_unavailable"] = busy.response();

    running();
    Driven& concurrent_retry = started();
    concurrent_retry.done();  // its wait has ended
    responses["request_in_progress"] = concurrent_retry.response();

    operation.keyed = false;
    Driven& without_key = started();
    without_key.begins();
    without_key.handles(201);
    without_key.fails("08007");
    responses["outcome_unknown"] = without_key.response();

    operation.body_limit = 1;
    responses["content_too_large"] = started().response();

    for (const json& vector : vectors_in("responses.json", "problems")) {
        const http::Response& response = responses.at(vector["code"]);
        const json problem = json::parse(response.body);
        const std::optional<std::string_view> retry_after = response.headers.get("Retry-After");
        EXPECT_EQ(problem["code"], vector["code"]);
        EXPECT_EQ(response.status, vector["status"]);
        EXPECT_EQ(problem["title"], vector["title"]);
        EXPECT_EQ(retry_after ? json(*retry_after) : json(), vector["retry_after"]) << vector["code"];
    }
}

TEST_F(Vectors, ASecretStaysInTheProcess) {
    for (const json& vector : vectors_in("responses.json", "secrets")) {
        http::Response response{201, {}, vector["body"]};
        for (const auto& [name, value] : vector["headers"].items()) {
            response.headers.set(name, value.get<std::string>());
        }
        Driven driven(Exchange(service, operation, request));
        driven.start();
        driven.claims();
        driven.context().mark_one_time_secret();
        ASSERT_EQ(driven.handles(response), "close and commit");

        const json facts = driven.argument(1);
        const json headers = facts.value("headers", json::object());
        json passed = json::object();
        for (const auto& [name, value] : headers.items()) {
            passed[name == "Location" ? "location" : name] = value;
        }
        EXPECT_EQ(passed, vector["passed_headers"]) << vector["name"];
        EXPECT_EQ(facts.value("resource_id", json()), vector["resource_id"]) << vector["name"];
        EXPECT_EQ(driven.query().values.at(2), std::nullopt) << vector["name"];
    }
}

TEST_F(Vectors, TextOfAClientStaysOnOneLineOfTheLog) {
    for (const json& vector : vectors_in("log_text.json", "texts")) {
        const std::string text = vector["text"];
        const std::string line = log_text(std::runtime_error(text), /*with_message=*/true);
        const std::string readable = text.c_str();  // what() ends at a NUL
        for (const std::string kept : vector["kept"]) {
            EXPECT_EQ(line.contains(kept), readable.contains(kept)) << vector["name"];
        }
        for (const std::string escaped : vector["escaped"]) {
            EXPECT_THAT(line, ::testing::Not(HasSubstr(escaped))) << vector["name"];
        }
    }
}

TEST(LogText, HasOneFullStopBetweenMessageHintAndRemedy) {
    const Error error("25P01", "the transaction has ended", "", "Call commit().");
    EXPECT_THAT(log_text(error, /*with_message=*/true), HasSubstr("has ended. Call commit(). A handler must not"));
}

}  // namespace
}  // namespace exchange_test
