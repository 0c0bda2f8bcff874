// The rules temporary_statuses and replay_cookies in one transaction.
#include "exchange_fixture.hpp"

namespace exchange_test {
namespace {

using ExchangeRules = ExchangeTest;

TEST_F(ExchangeRules, TemporaryStatusIsRolledBackWithoutAskingTheServer) {
    operation.temporary_statuses = {409};
    EXPECT_EQ(running().handles(409), "respond 409");
    EXPECT_THAT(log.events, ElementsAre("started", "not_stored"));
}

TEST_F(ExchangeRules, ServerIsToldOfATemporaryStatusAfterAnError) {
    operation.temporary_statuses = {409};
    Driven& first = running();
    EXPECT_EQ(first.handles(409, {.sqlstates = {"23505"}}), "undo");
    EXPECT_EQ(first.done(), "close");
    EXPECT_EQ(first.argument(1)["temporary"], true);
}

TEST_F(ExchangeRules, SuccessCannotBeTemporary) {
    operation.temporary_statuses = {202};
    EXPECT_EQ(another().start(), "respond 500");
    EXPECT_THAT(log.details, HasSubstr("400 to 599"));
}

TEST_F(ExchangeRules, OnlyNamedCookiesReachTheServer) {
    operation.replay_cookies = {"basket"};
    Driven& first = running();
    http::Response response = http::Response::json(201, "{}");
    response.headers.add("Set-Cookie", "session=secret");
    response.headers.add("set-cookie", "basket=7; Path=/");
    response.headers.add("Set-Cookie", "basket_token=secret");
    first.handles(response);
    EXPECT_EQ(first.argument(1)["cookies"], json::array({"basket=7; Path=/"}));
    EXPECT_THAT(first.argument(1).dump(), ::testing::Not(HasSubstr("secret")));

    first.says("commit", 201, {{"Set-Cookie", json::array({"basket=7; Path=/"})}});
    EXPECT_EQ(first.response().headers.all("Set-Cookie"), response.headers.all("Set-Cookie"));
}

TEST_F(ExchangeRules, ReplayHasEachStoredCookie) {
    operation.replay_cookies = {"basket", "theme"};
    Driven& retry = started();
    retry.begins();
    EXPECT_EQ(retry.argument(0)["replay_cookies"], true);
    retry.says("send", 201, {{"Set-Cookie", json::array({"theme=dark", "basket=7"})}});
    EXPECT_THAT(retry.response().headers.all("Set-Cookie"), ElementsAre("theme=dark", "basket=7"));
}

}  // namespace
}  // namespace exchange_test
