// Guests, and another name for the header.
#include "exchange_fixture.hpp"
#include "idempotency/own_commits.hpp"

namespace exchange_test {
namespace {

class Guests : public ExchangeTest {
protected:
    Driven& started_by(const Actor& actor) {
        Driven& driven = another();
        driven.start(actor);
        return driven;
    }

    void stores_a_cookie(const Actor& actor) {
        Driven& one = started_by(actor);
        one.claims();
        http::Response response = http::Response::json(201, "{}");
        response.headers.add("Set-Cookie", "basket=7");
        one.handles(response);
        ASSERT_EQ(one.says("commit"), "respond 201");
    }
};

TEST_F(Guests, ServerGetsOnlyTheHashOfTheId) {
    Driven& one = started_by(Actor::guest("abc", "shop"));
    one.begins();
    const json facts = one.argument(0);
    EXPECT_EQ(facts["user"], "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    EXPECT_EQ(facts["guest"], true);
    EXPECT_EQ(facts["tenant"], "shop");
    EXPECT_THAT(facts.dump(), ::testing::Not(HasSubstr("\"abc\"")));
}

TEST_F(Guests, OwnCommitsSendTheSameFacts) {
    own_commits::Exchange exchange(service, operation, request);
    (void)exchange.start(Actor::guest("abc"));
    (void)exchange.done(schema_row);
    const json facts = json::parse(std::get<Query>(exchange.done(settings_row())).values.at(0).value());
    EXPECT_EQ(facts["user"], Actor::guest("abc").as_guest->id_sha256);
    EXPECT_EQ(facts["guest"], true);
    EXPECT_FALSE(facts.contains("tenant"));
}

TEST_F(Guests, EmptyIdIsNobodys) { EXPECT_FALSE(started_by(Actor::guest("")).exchange.is_keyed()); }

TEST_F(Guests, OnlyTheSameGuestWaitsForItsTurn) {
    started_by(Actor::guest("a"));
    EXPECT_EQ(another().start(Actor::guest("b")), "begin");
    EXPECT_EQ(another().start(Actor::guest("a", "shop")), "begin");
    EXPECT_EQ(another().start(Actor::guest("a")), "wait");
}

TEST_F(Guests, EachOneHasItsOwnDerivedKeys) {
    const auto key_of = [this](const char* id) { return started_by(Actor::guest(id)).context().key("charge"); };
    EXPECT_EQ(key_of("a"), key_of("a"));
    EXPECT_NE(key_of("a"), key_of("b"));
}

TEST_F(Guests, LogWarnsOfACookieThatARetryDoesNotGet) {
    stores_a_cookie(Actor::guest("a"));
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("Operation::replay_cookies")));
}

TEST_F(Guests, LogWarnsOfTheCookieOfAUserToo) {
    stores_a_cookie(user);
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr(R"(lacks the cookie "basket")")));
}

TEST_F(Guests, LogIsSilentWithTheRule) {
    operation.replay_cookies = {"basket"};
    stores_a_cookie(Actor::guest("a"));
    EXPECT_THAT(log.warnings, ElementsAre());
}

class OtherHeader : public ExchangeTest {
protected:
    OtherHeader() { service = Service({.observer = &log, .header = "X-Request-Key"}); }
};

TEST_F(OtherHeader, HasTheKeyInAnyCase) {
    request.headers.add("x-request-key", "other");
    Driven& one = started();
    one.begins();
    EXPECT_EQ(one.argument(0)["key"], "other");
    EXPECT_EQ(service.header(), "X-Request-Key");
}

TEST_F(OtherHeader, TakesThePlaceOfTheUsualOne) {
    operation.key_required = false;
    EXPECT_FALSE(started().exchange.is_keyed());
}

TEST_F(OtherHeader, IsCopied) {
    std::string name = "X-Request-Key";
    const Service renamed({.header = name});
    name.front() = 'Y';
    EXPECT_EQ(renamed.header(), "X-Request-Key");
}

TEST_F(OtherHeader, LeavesTheOptionsAConstantExpression) {
    constexpr Options options{.tx_retry_max = 1};
    EXPECT_EQ(Service(options).header(), "Idempotency-Key");
}

TEST_F(OtherHeader, HasToBeAName) {
    for (const char* name : {"", "X-Key:", "X Key"}) {
        EXPECT_THROW(Service({.header = name}), ProgramError) << name;
    }
}

}  // namespace
}  // namespace exchange_test
