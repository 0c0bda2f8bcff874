// Problem documents.
#include "idempotency/problem.hpp"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>
#include <set>
#include <string>
#include <utility>

using idempotency::Problem;

TEST(Problem, HasItsMembersInOrder) {
    const Problem problem{400,
                          "validation_failed",
                          "Two \"things\".",
                          {{"#/a", "required", "Must be there."}, {"#/b", "format", "A\tB"}},
                          {{"reason", "test"}}};
    const idempotency::http::Response response = problem.to_response("c-1");
    EXPECT_EQ(response.status, 400);
    EXPECT_EQ(response.headers.get("Content-Type"), "application/problem+json");
    EXPECT_EQ(
        response.body,
        R"({"type":"about:blank","title":"Bad Request","status":400,"detail":"Two \"things\".",)"
        R"("code":"validation_failed","reason":"test","errors":[{"pointer":"#/a","code":"required",)"
        R"("detail":"Must be there."},{"pointer":"#/b","code":"format","detail":"A\tB"}],"correlation_id":"c-1"})");
}

TEST(Problem, BytesThatAreNoUtf8AreReplaced) {
    const Problem problem{400, "a", "\xFF"};
    EXPECT_NE(problem.to_response("c").body.find("\"detail\":\"\xEF\xBF\xBD\""), std::string::npos);
}

TEST(Problem, HasTheExampleOfTheRfc) {
    Problem problem{403, "out_of_credit", "Your current balance is 30, but that costs 50."};
    problem.type = "https://example.com/probs/out-of-credit";
    problem.json_members = {{"balance", "30"}, {"accounts", R"(["/account/12345"])"}};
    const std::string body = problem.to_response("c").body;
    EXPECT_NE(body.find(R"("type":"https://example.com/probs/out-of-credit")"), std::string::npos);
    EXPECT_NE(body.find(R"("accounts":["/account/12345"],"balance":30)"), std::string::npos);
    problem.json_members = {{"balance", "thirty"}};
    EXPECT_THROW((void)problem.to_response("c"), std::logic_error);
}

TEST(Problem, HasHeadersAndThePhraseOfItsStatus) {
    Problem problem{451, "blocked", "A court has said so."};
    problem.headers.set("Link", "<https://example.com>; rel=\"blocked-by\"");
    const idempotency::http::Response response = problem.to_response("c");
    EXPECT_EQ(response.headers.get("Link"), "<https://example.com>; rel=\"blocked-by\"");
    EXPECT_NE(response.body.find("Unavailable For Legal Reasons"), std::string::npos);
}

TEST(Problem, HasATitleOfItsOwnForEachRegisteredErrorStatus) {
    const auto title_of = [](int status) {
        return nlohmann::json::parse(Problem{status, "a", "b"}.to_response("c").body).value("title", "");
    };
    const std::pair<int, int> registered[] = {{400, 417}, {421, 426}, {428, 429}, {431, 431},
                                              {451, 451}, {500, 508}, {511, 511}};
    std::set<std::string> titles{"", title_of(499)};
    for (const auto& [first, last] : registered) {
        for (int status = first; status <= last; ++status) {
            EXPECT_TRUE(titles.insert(title_of(status)).second) << status;
        }
    }
    EXPECT_EQ(title_of(421), "Misdirected Request");
    EXPECT_EQ(title_of(499), "Error");
}
