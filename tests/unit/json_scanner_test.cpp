// The check of a response's JSON, and the reading of single members.
#include "src/base/json_scanner.hpp"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>
#include <random>
#include <string>
#include <vector>

#include "src/http/response_checks.hpp"

namespace idempotency {
namespace {

using namespace std::string_literals;

/// Replaces, adds or removes a few bytes. The result has no room behind it, so a sanitizer sees a read beyond its end.
std::vector<char> damaged(std::string text, std::mt19937& random) {
    const std::string bytes = "{}[]\",:\\/ \t\n\x01\x7F-+.019Eubtrfalsn\x80\xA0\xBF\xC0\xC3\xE0\xED\xF0\xF4\xFF";
    for (auto changes = random() % 3; changes > 0; --changes) {
        const std::size_t at = random() % text.size();
        const std::size_t removed = random() % 2;
        const std::size_t added = random() % 2;
        text.replace(at, removed, added, bytes[random() % bytes.size()]);
    }
    return {text.begin(), random() % 10 == 0 ? text.begin() + std::ssize(text) / 3 : text.end()};
}

TEST(JsonScanner, AgreesWithAnotherParserOnDamagedDocuments) {
    const std::string samples[] = {
        R"({"a":[1,-0.5,2E+3,true,false,null,{},[],{"id":"inner"}], "b" : "longer than a block \n\u00a9\\", "id":"7"})",
        R"( [ "é€😀 and a plain run of more than sixteen bytes", 0, [[ ]], { "id" : "inner" } ] )", "-10.25E-1",
        R"({"\u0069b":0,"id":"\"é\u20a0"})"};
    std::mt19937 random(1);  // NOLINT(cert-msc32-c,cert-msc51-cpp,bugprone-random-generator-seed): has to repeat
    for (int round = 0; round < 20'000; ++round) {
        const std::vector<char> bytes = damaged(samples[random() % std::size(samples)], random);
        const std::string_view text(bytes.data(), bytes.size());
        const nlohmann::json parsed = nlohmann::json::parse(text, nullptr, false);
        ASSERT_EQ(is_json(text), !parsed.is_discarded()) << text;
        const std::optional<std::string> id = text_member_of(text, "id");
        if (!parsed.is_discarded()) {
            const bool has_id = parsed.contains("id") && parsed.at("id").is_string();
            ASSERT_EQ(id, has_id ? std::optional(parsed.at("id").get<std::string>()) : std::nullopt) << text;
        }
    }
}

TEST(JsonScanner, AcceptsWhatOnlyJsonbRefuses) {
    for (const char* text : {"1e999999", R"("\ud800")", R"("\u0000")", "\xEF\xBB\xBF{}"}) {
        EXPECT_TRUE(is_json(text)) << text;
    }
    EXPECT_TRUE(is_json(std::string(1'000'000, '[') + std::string(1'000'000, ']')));
}

TEST(JsonScanner, RefusesAnythingButOneValue) {
    for (const std::string& text : {""s, " "s, "{}\0"s, "[\0]"s, "1 2"s, "1,2"s, "[1e999 x]"s, "[1}"s, "\"\\\0\""s}) {
        EXPECT_FALSE(is_json(text)) << text;
    }
}

TEST(JsonScanner, FindsAMemberOnlyAmongTheOutermostNames) {
    const char* const claim = R"({"location":"/\"key\":\"a\"\\","action":"key","in":{"key":"b"},"key":"c","key":"d"})";
    EXPECT_EQ(text_member_of(claim, "key"), "c");
    EXPECT_EQ(member_of(claim, "in"), R"({"key":"b"})");
    EXPECT_EQ(member_of(R"([{"key":"a"}])", "key"), std::nullopt);
    EXPECT_EQ(member_of(R"({"\u006bey" : true })", "key"), "true");
}

TEST(JsonScanner, ReadsNothingBehindTheMember) { EXPECT_EQ(text_member_of(R"({"id":"a" oops)", "id"), "a"); }

TEST(JsonScanner, FindsNoTextInHalfOfASurrogatePair) {
    EXPECT_EQ(text_member_of(R"({"id":"\ud800"})", "id"), std::nullopt);
}

TEST(JsonScanner, ReadsIntegersOfUpTo64Bits) {
    const auto id = [](const std::string& value) { return text_or_integer_member_of("{\"id\":" + value + "}", "id"); };
    EXPECT_EQ(id("18446744073709551615"), "18446744073709551615");
    EXPECT_EQ(id("-7"), "-7");
    EXPECT_EQ(id("\"x\""), "x");
    for (const char* other : {"18446744073709551616", "1.0", "1e2", "1e999", "true", "[1]"}) {
        EXPECT_EQ(id(other), std::nullopt) << other;
    }
}

TEST(IsText, LooksAtEachPosition) {
    for (std::size_t before = 0; before < 40; ++before) {
        for (const std::size_t after : {0, 1, 40}) {
            const auto around = [&](const std::string& bytes) {
                return std::string(before, '\n') + bytes + std::string(after, '"');
            };
            EXPECT_TRUE(is_text(around("é€😀")));
            for (const std::string& wrong : {"\0"s, "\x80"s, "\xC3"s, "\xC0\x80"s, "\xED\xA0\x80"s, "é\xA9"s}) {
                EXPECT_FALSE(is_text(around(wrong))) << before << ' ' << after;
            }
        }
    }
}

}  // namespace
}  // namespace idempotency
