// The value of Idempotency-Key, and keys made from other values.
#include <gtest/gtest.h>
#include <regex.h>

#include <random>
#include <string>
#include <utility>
#include <vector>

#include "idempotency/core/key.hpp"

namespace {

using idempotency::parse_key;
using idempotency::Uuid;

const std::string key = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0ff";

TEST(Key, OneHoweverItIsWritten) {
    for (const std::string& text : {key, std::string("01890A5D-AC96-7B7C-8F89-37C3D0A6C0FF"), "\"" + key + "\"",
                                    "  " + key, key + "\t ", " \"" + key + "\" "}) {
        const auto parsed = parse_key(text);
        ASSERT_TRUE(parsed) << text;
        EXPECT_EQ(parsed->to_string(), key);
    }
}

TEST(Key, NothingElseIsOne) {
    const std::pair<std::string, std::string> around[] = {
        {"{", "}"},   {"urn:uuid:", ""},         {"", ", " + key}, {"", "," + key},
        {"", ";a=1"}, {"\"", "\";A=1"},          {"\"", ""},       {"", "\""},
        {"'", "'"},   {"\"\"", "\"\""},          {"\n", ""},       {"\" ", "\""},
        {"", "0"},    {"", std::string(1, '\0')}};
    for (const auto& [before, after] : around) {
        EXPECT_FALSE(parse_key(before + key + after)) << before << after;
    }
    for (const char* text :
         {"", "  ", "\"\"", "01890a5dac967b7c8f8937c3d0a6c0ff", "00000000-0000-0000-0000-000000000000",
          "ffffffff-ffff-ffff-ffff-ffffffffffff", "01890a5d-ac96-4b7c-8f89-37c3d0a6c0ff",
          "01890a5d-ac96-7b7c-0f89-37c3d0a6c0ff", "0189-0a5dac96-7b7c-8f89-37c3d0a6c0ff"}) {
        EXPECT_FALSE(parse_key(text)) << text;
    }
}

TEST(Key, GeneratedParametersFollowTheGrammar) {
    const char* const grammar =
        R"x(^(; *[a-z*][a-z0-9_.*-]*(=(-?[0-9]{1,12}\.[0-9]{1,3}|@?-?[0-9]{1,15}|"([]-~ !#-[]|\\["\])*"|\?[01])x"
        R"x(|[A-Za-z*][-!#$%&'*+.^_`|~0-9A-Za-z:/]*|:[A-Za-z0-9+/=]*:|%"([ !#$&-~]|%[0-9a-f]{2})*"))?)* *$)x";
    const std::vector<std::string> pieces{";",   ";a=", "=", " ", "\"", "\"", "%\"", "%",
                                          "%4f", "\\",  "a", "Z", "*",  "1",  "123", "123456789012",
                                          ".",   "-",   "@", "?", ":",  "/",  ",",   "\x7F"};
    regex_t expression;
    ASSERT_EQ(regcomp(&expression, grammar, REG_EXTENDED | REG_NOSUB), 0);
    std::minstd_rand random(1);
    int valid = 0;
    for (int round = 0; round < 100'000 && !HasFailure(); ++round) {
        std::string parameters = round % 4 == 0 ? ";" : ";a=";
        for (auto count = random() % 6; count > 0; --count) {
            parameters += pieces[random() % pieces.size()];
        }
        const bool is_valid = regexec(&expression, parameters.c_str(), 0, nullptr, 0) == 0;
        EXPECT_EQ(parse_key('"' + key + '"' + parameters).has_value(), is_valid) << parameters;
        valid += is_valid;
    }
    regfree(&expression);
    EXPECT_GT(valid, 5'000);
}

TEST(Key, OtherFormatsHaveTheirOwnRules) {
    using enum idempotency::KeyFormat;
    const std::string random = "01890a5d-ac96-4b7c-8f89-37c3d0a6c0ff";
    EXPECT_EQ(parse_key(random, uuid)->to_string(), random);
    EXPECT_EQ(parse_key(random, text)->to_string(), random);
    EXPECT_FALSE(parse_key("00000000-0000-0000-0000-000000000000", uuid));
    EXPECT_FALSE(parse_key("order-7", uuid));
    const std::string_view parts[] = {"order-7"};
    EXPECT_EQ(parse_key("order-7", text), idempotency::derived_key(parts));
    EXPECT_EQ(parse_key("\"order-7\"", text), parse_key("order-7", text));
    EXPECT_TRUE(parse_key(std::string(255, 'x'), text));
    for (const std::string& refused :
         {std::string(), std::string(256, 'x'), std::string("a b"), std::string("a\x7F")}) {
        EXPECT_FALSE(parse_key(refused, text)) << refused;
    }
}

/// Items of the test suite of the HTTP working group for RFC 9651 (github.com/httpwg/structured-field-tests), and what they mean.
TEST(Key, QuotedStringsFollowRfc9651) {
    const auto derived = [](std::string_view part) { return idempotency::derived_key({&part, 1}); };
    const std::pair<std::string, std::string_view> strings[] = {
        {R"("foo bar")", "foo bar"}, {R"("foo \"bar\" \\ baz")", R"(foo "bar" \ baz)"},
        {R"("order;7")", "order;7"}, {R"("order-7";a=1; b;c="x;\"y")", "order-7"},
        {"\"a,b\"", "a,b"},          {R"("a";*k=?0;d=@1659578233;e=:aGk=:;f=-1.25;g=%"f%c3%bc")", "a"}};
    for (const auto& [value, text] : strings) {
        EXPECT_EQ(parse_key(value, idempotency::KeyFormat::text), derived(text)) << value;
    }
    for (const char* refused :
         {R"("foo)", R"("foo \,")", R"("foo \)", R"("foo\o")", "\"f\xC3\xBC\"", "\"\t\"", R"("a" ;b)", R"("a";)",
          R"("a";1)", R"("a";b=)", R"("a"; b="c)", R"("a", "b")", R"("a";b=1.)", R"("a";b=?2)"}) {
        EXPECT_FALSE(parse_key(refused, idempotency::KeyFormat::text)) << refused;
    }
    EXPECT_NE(parse_key("order;7", idempotency::KeyFormat::text), parse_key("order;8", idempotency::KeyFormat::text));
}

TEST(Key, BrowsersMakeTheirOwn) {
    using enum idempotency::KeyFormat;
    for (const auto format : {uuidv7, uuid, text}) {
        EXPECT_EQ(parse_key("\"18446744073709551615\"", format), parse_key("18446744073709551615", text));
    }
    EXPECT_FALSE(parse_key("12345", uuidv7));
    EXPECT_FALSE(parse_key("\"123456789012345678901\"", uuidv7));
    EXPECT_FALSE(parse_key("\"12a45\"", uuidv7));
}

TEST(DerivedKey, TellsPartsApart) {
    const auto derived = [](std::vector<std::string_view> parts) { return idempotency::derived_key(parts); };
    EXPECT_EQ(derived({"stripe", "evt_1"}), derived({"stripe", "evt_1"}));
    EXPECT_NE(derived({"a", "bc"}), derived({"ab", "c"}));
    EXPECT_NE(derived({"a"}), derived({"a", ""}));
    EXPECT_EQ(derived({"a"}).version(), 8);
    EXPECT_TRUE(derived({"a"}).is_rfc9562());
}

}  // namespace
