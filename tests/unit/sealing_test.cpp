// The format of sealed rows against tests/vectors/sealing.json, and where a service gets its secret.
#include "src/sealing/sealing.hpp"

#include <cstdlib>
#include <fstream>
#include <random>

#include "core/hex.hpp"
#include "exchange_fixture.hpp"
#include "idempotency/at_most_once.hpp"
#include "idempotency/core/fingerprint.hpp"
#include "src/http/header_text.hpp"
#include "src/sealing/sealed_request.hpp"

namespace exchange_test::with_sealing {

using sealing::Row;
using sealing::Secret;
using ::testing::AllOf;
using ::testing::Not;
using ::testing::Pair;
using ::testing::StartsWith;
using ::testing::ThrowsMessage;
using Lines = std::vector<std::pair<std::string, std::string>>;

const std::string new_secret(32, 'n');
const std::string old_secret(32, 'o');
const std::string an_id = "01890ebf-d400-7b7c-8f89-0000000000aa";

json vectors_of(const std::string& list) {
    const json vectors = json::parse(std::ifstream(SOURCE_FOLDER "/tests/vectors/sealing.json")).at(list);
    EXPECT_FALSE(vectors.empty());
    return vectors;
}

std::string from_hex(std::string_view hex) {
    std::string bytes;
    for (std::size_t at = 0; at < hex.size(); at += 2) {
        bytes += static_cast<char>(std::stoi(std::string(hex.substr(at, 2)), nullptr, 16));
    }
    return bytes;
}

Lines lines_of(const http::Headers& headers) { return {headers.begin(), headers.end()}; }

/// One of the vectors in `rows`.
struct Example {
    explicit Example(json given) : vector(std::move(given)) {
        for (const json& pair : vector["headers"]) {
            headers.add(pair[0], latin1_of_utf8(pair[1].get<std::string>()));
        }
        std::ranges::copy(from_hex(text("nonce")), nonce.begin());
    }

    std::string_view text(const char* name) const { return vector.at(name).get_ref<const std::string&>(); }
    Row row() const {
        return {text("owner"), text("fingerprint"),
                vector.contains("step") ? std::optional(text("step")) : std::nullopt};
    }

    const json vector;
    const Secret secret{text("secret")};
    const int status = vector["status"];
    const std::string sealed = from_hex(text("sealed"));
    http::Headers headers;
    sealing::Nonce nonce{};
};

TEST(SealedFormat, KeysTheFingerprintsOfTheVectors) {
    for (const json& vector : vectors_of("rows")) {
        const Example example(vector);
        EXPECT_EQ(example.secret.fingerprint(example.text("owner"), example.text("hash")), example.text("keyed"));
    }
}

TEST(SealedFormat, SealsToTheBytesOfTheVectors) {
    for (const json& vector : vectors_of("rows")) {
        const Example one(vector);
        if (!vector.value("only_open", false)) {
            EXPECT_EQ(in_hex(one.secret.seal(one.row(), one.status, one.headers, one.text("body"), one.nonce)),
                      one.text("sealed"));
        }
    }
}

TEST(SealedFormat, UnsealsTheVectors) {
    for (const json& vector : vectors_of("rows")) {
        const Example example(vector);
        const http::Response response = example.secret.unseal(example.row(), example.status, example.sealed).value();
        EXPECT_EQ(response.body, example.text("body"));
        EXPECT_EQ(lines_of(response.headers), lines_of(example.headers));
    }
}

TEST(SealedFormat, RefusesEachChangedOrMissingByte) {
    const Example example(vectors_of("rows")[0]);
    for (std::size_t at = 0; at < example.sealed.size(); ++at) {
        std::string changed = example.sealed;
        changed[at] ^= 1;
        EXPECT_FALSE(example.secret.unseal(example.row(), example.status, changed)) << at;
        EXPECT_FALSE(example.secret.unseal(example.row(), example.status, example.sealed.substr(0, at))) << at;
    }
}

TEST(SealedFormat, RefusesAnotherRowStatusOrSecret) {
    const Example example(vectors_of("rows")[0]);
    const Row row = example.row();
    EXPECT_FALSE(example.secret.unseal({an_id, row.fingerprint}, example.status, example.sealed));
    EXPECT_FALSE(example.secret.unseal({row.owner, example.text("hash")}, example.status, example.sealed));
    EXPECT_FALSE(example.secret.unseal({row.owner, row.fingerprint, ""}, example.status, example.sealed));
    EXPECT_FALSE(example.secret.unseal(row, 200, example.sealed));
    EXPECT_FALSE(Secret(new_secret).unseal(row, example.status, example.sealed));
}

/// How many bytes sealing adds to a body, which has to come back unchanged.
std::ptrdiff_t growth_of(const std::string& body) {
    const Secret secret(new_secret);
    const std::string sealed = secret.seal({an_id, "ab"}, 200, {}, body, sealing::random_nonce());
    EXPECT_TRUE(secret.unseal({an_id, "ab"}, 200, sealed).value().body == body);
    return std::ssize(sealed) - std::ssize(body);
}

TEST(SealedFormat, DeflatesFrom512BytesIfThatIsShorter) {
    EXPECT_EQ(growth_of(std::string(511, 'a')), growth_of(""));
    EXPECT_LT(growth_of(std::string(512, 'a')), -400);
    EXPECT_LT(growth_of(std::string(1 << 20, 'a')), -1'000'000);
    std::string noise(100'000, '\0');
    std::ranges::generate(noise, [random = std::mt19937()]() mutable { return static_cast<char>(random()); });
    EXPECT_EQ(growth_of(noise), growth_of(""));
}

TEST(SealedFormat, KeepsEachByteOfAHeader) {
    std::string bytes(256, '\0');
    std::ranges::generate(bytes, [next = 0]() mutable { return static_cast<char>(next++); });
    http::Headers headers;
    headers.add("all", bytes);
    const Secret secret(new_secret);
    const std::string sealed = secret.seal({an_id, "ab"}, 200, headers, "", sealing::random_nonce());
    EXPECT_EQ(secret.unseal({an_id, "ab"}, 200, sealed).value().headers.get("all"), bytes);
}

TEST(SealedFormat, ReadsTheListsOfSecretsInTheVectors) {
    for (const json& vector : vectors_of("secrets")) {
        const std::string text = vector["text"];
        if (vector["secrets"].is_null()) {
            EXPECT_THROW((void)sealing::secrets_in(text), ProgramError) << text;
            continue;
        }
        const auto label_of = [](const json& secret) { return Secret(secret.get<std::string>()).label(); };
        EXPECT_TRUE(std::ranges::equal(sealing::secrets_in(text).all, vector["secrets"], {}, &Secret::label, label_of))
            << text;
    }
}

class StandIn : public ::testing::Test {
protected:
    static http::Response with_header(int status, const std::string& name, const std::string& value) {
        http::Response response{status, {}, {}};
        response.headers.add(name, value);
        return response;
    }

    http::Response replay_of(const http::Response& response) const {
        return request.unseal(request.seal(response), std::nullopt).value();
    }

    const std::vector<Secret> secrets = sealing::secrets_in(new_secret).all;
    Operation operation{.action = "POST /orders"};
    const sealing::SealedRequest request{secrets, operation, an_id, std::string(64, '0')};
};

TEST_F(StandIn, HasTheContentTypesOfTheVectors) {
    for (const json& vector : vectors_of("content_types")) {
        EXPECT_THAT(lines_of(request.seal(with_header(200, "content-type", vector["value"])).headers),
                    ElementsAre(Pair("Content-Type", vector["stand_in"].get<std::string>())));
    }
}

TEST_F(StandIn, HasTheLocationsOfTheVectors) {
    for (const json& vector : vectors_of("locations")) {
        operation.action = vector["action"];
        EXPECT_EQ(request.seal(with_header(307, "location", vector["value"])).headers.get("Location"),
                  vector["stand_in"].get<std::string>())
            << vector;
    }
    EXPECT_FALSE(request.seal(with_header(201, "Location", "/orders/7")).headers.get("Location"));
}

TEST_F(StandIn, SealsOnlyTheHeadersThatTheVectorsKeep) {
    for (const std::string name : vectors_of("omitted_headers")) {
        EXPECT_FALSE(replay_of(with_header(200, capitalized_header_name(name), "1")).headers.get(name)) << name;
    }
    for (const std::string name : vectors_of("kept_headers")) {
        EXPECT_THAT(replay_of(with_header(200, name, "1")).headers.all(name), ElementsAre("1")) << name;
    }
}

TEST_F(StandIn, JoinsRepeatedHeadersExceptForCookies) {
    operation.replay_cookies = {"a", "b"};
    http::Response response = with_header(200, "vary", "Accept");
    for (const char* const cookie : {"a=1", "session=2", "b=3"}) {
        response.headers.add("Set-Cookie", cookie);
    }
    response.headers.add("VARY", "Origin");
    EXPECT_THAT(lines_of(replay_of(response).headers),
                ElementsAre(Pair("Vary", "Accept, Origin"), Pair("Set-Cookie", "a=1"), Pair("Set-Cookie", "b=3"),
                            Pair("Cache-Control", "no-store")));
}

TEST_F(StandIn, HasANewNonceEachTime) { EXPECT_NE(request.seal({}).body, request.seal({}).body); }

TEST(ResourceId, IsOnlyAMemberOfTheOutermostObject) {
    const auto id_in = [](const std::string& before, const std::string& after) {
        return sealing::resource_id_of(http::Response::json(201, before + '"' + an_id + '"' + after));
    };
    EXPECT_EQ(id_in(R"({"id":)", "}"), Uuid::parse(an_id));
    EXPECT_EQ(id_in(R"({"user": {"id": 1}, "items": [{"id": "x"}, "id"], "id": )", "}"), Uuid::parse(an_id));
    EXPECT_FALSE(id_in(R"({"user": {"id":)", "}}"));
    EXPECT_FALSE(id_in(R"([{"id":)", "}]"));
    EXPECT_FALSE(id_in(R"({"id": [)", "]}"));
    EXPECT_FALSE(id_in(R"({"id": null, "other":)", "}"));
}

/// Each test starts without IDEMPOTENCY_SECRET.
class SecretOfAService : public ExchangeTest {
protected:
    SecretOfAService() {
        if (const char* const value = std::getenv(variable)) {
            before_ = value;
        }
        unsetenv(variable);
        operation.atomic = true;
    }
    ~SecretOfAService() override { before_ ? setenv(variable, before_->c_str(), 1) : unsetenv(variable); }

    json opening_with(const Options& options) {
        service = Service(options);
        Driven& one = started();
        one.begins();
        return one.argument(0);
    }
    std::string label_with(const Options& options) {
        return opening_with(options)["fingerprint"].get<std::string>().substr(0, 16);
    }

    static constexpr const char* variable = "IDEMPOTENCY_SECRET";

private:
    std::optional<std::string> before_;
};

auto throws_advice() {
    return ThrowsMessage<ProgramError>(AllOf(HasSubstr("IDEMPOTENCY_SECRET"), HasSubstr("option secret"),
                                             HasSubstr("openssl rand -hex 32"), Not(HasSubstr("hunter2"))));
}

TEST_F(SecretOfAService, WrappersNeedOne) {
    EXPECT_THAT([] { (void)Service({.existing_handlers = true}); }, throws_advice());
    EXPECT_THAT([] { (void)Service({.atomic = false}); }, throws_advice());
    const AtMostOnce::RunStatement unused = [](const std::string&, const std::string&) { return std::string(); };
    EXPECT_THAT([&] { AtMostOnce{unused}; }, throws_advice());
    EXPECT_NO_THROW(AtMostOnce(unused, {.secret = new_secret}));
}

TEST_F(SecretOfAService, ShortOneIsNeverSkipped) {
    setenv(variable, new_secret.c_str(), 1);
    EXPECT_THAT([] { (void)Service({.existing_handlers = true, .secret = "hunter2"}); }, throws_advice());
    EXPECT_THAT([] { (void)Service({.secret = new_secret + ",hunter2"}); }, throws_advice());
}

TEST_F(SecretOfAService, OptionComesBeforeTheVariable) {
    setenv(variable, old_secret.c_str(), 1);
    EXPECT_EQ(label_with({.existing_handlers = true, .secret = new_secret}), Secret(new_secret).label());
    EXPECT_EQ(label_with({.existing_handlers = true, .secret = " , "}), Secret(old_secret).label());
    EXPECT_EQ(label_with({.existing_handlers = true}), Secret(old_secret).label());
}

TEST_F(SecretOfAService, OtherServicesNeverReadTheVariable) {
    setenv(variable, old_secret.c_str(), 1);
    const json opening = opening_with({});
    EXPECT_FALSE(opening.contains("sealed"));
    EXPECT_EQ(opening["fingerprint"], to_hex(*Fingerprinter().compute("POST", "/orders", request.body)));
    EXPECT_THAT([] { (void)Service({.secret = " , "}); }, throws_advice());
}

class SealedExchange : public ExchangeTest {
protected:
    SealedExchange() {
        service = Service({.tx_retry_max = 0, .observer = &log, .secret = new_secret + ',' + old_secret});
    }

    std::string hash() const { return to_hex(*Fingerprinter().compute("POST", "/orders", request.body)); }
    std::string keyed_with(const std::string& secret) const {
        return Secret(secret).fingerprint(user.principal_id->to_string(), hash());
    }

    /// Answers idempotency_open as for a key with this fingerprint, whose secret is not the one that was used.
    static std::string meets(Driven& one, const std::string& stored) {
        return one.done({"send", "409", "{}", in_hex(R"({"code":"outcome_unknown","reason":"other_secret"})"),
                         json{{"fingerprint", stored}}.dump()});
    }
};

TEST_F(SealedExchange, AdoptsAnOlderSecretWithoutSpendingAnAttempt) {
    Driven& one = started();
    one.begins();
    EXPECT_EQ(one.argument(0)["fingerprint"], keyed_with(new_secret));
    ASSERT_EQ(meets(one, keyed_with(old_secret)), "begin");
    one.begins();
    EXPECT_EQ(one.argument(0)["fingerprint"], keyed_with(old_secret));
    one.says("run");
    one.done();
    ASSERT_EQ(one.handles(201), "close");
    EXPECT_THAT(one.query().values[2].value(), StartsWith("\\x" + Secret(old_secret).label()));
}

TEST_F(SealedExchange, SendsAPlainHashOnlyForAPlainRow) {
    operation.ignored_fields = {"/sku"};
    Driven& one = started();
    one.begins();
    EXPECT_EQ(one.argument(0)["older_fingerprints"], json::array({keyed_with(new_secret)}));
    ASSERT_EQ(meets(one, hash()), "begin");
    one.begins();
    EXPECT_EQ(one.argument(0)["fingerprint"], hash());
    EXPECT_FALSE(one.argument(0).contains("older_fingerprints"));
}

TEST_F(SealedExchange, OpensAgainAtMostTwice) {
    Driven& one = started();
    for (const char* const next : {"begin", "begin", "respond 409"}) {
        one.begins();
        EXPECT_EQ(meets(one, hash()), next);
    }
}

TEST_F(SealedExchange, LogsTheLabelOfAMissingSecretAndNoOtherAdvice) {
    const std::string missing(32, 'm');
    Driven& one = started();
    one.begins();
    EXPECT_EQ(meets(one, keyed_with(missing)), "respond 409");
    EXPECT_THAT(log.warnings, ElementsAre(AllOf(HasSubstr(Secret(missing).label()), HasSubstr("IDEMPOTENCY_SECRET"))));
    EXPECT_THAT(log.events, ElementsAre("refused"));
}

TEST_F(SealedExchange, RunsAStatementAsAHandlerSoThatItsResponseIsSealed) {
    operation.statement = "SELECT 201 AS status, '{}'::json AS body";
    EXPECT_EQ(started().begins(), "open");
}

}  // namespace exchange_test::with_sealing
