// Documents made to be slow or to break a parser: a result, quickly, and no more work than n log n.
// Run by ctest.
#include <gtest/gtest.h>

#include <string>

#include "idempotency/core/canonical_json.hpp"

namespace {

using idempotency::CanonicalJsonError;

/// How often `cancelled` was asked: once in about 64 KiB of bytes read, compared or written, so that it counts the work.
std::size_t asked = 0;
std::size_t stop_at = 0;

CanonicalJsonError write_counted(const std::string& document, std::string& output, std::size_t stop = 0) {
    asked = 0;
    stop_at = stop;
    return idempotency::CanonicalJson().write(document, output, {.cancelled = [] { return ++asked == stop_at; }});
}

std::string repeat(const std::string& text, std::size_t times) {
    std::string all;
    for (std::size_t i = 0; i < times; ++i) {
        all += text;
    }
    return all;
}

/// Members with names of 100 bytes that differ at their end, in an order far from the canonical one.
std::string members_with_one_prefix(std::size_t count) {
    std::string document = "{";
    for (std::size_t i = 0; i < count; ++i) {
        const std::string number = std::to_string(i * 7919 % count);
        document += '"' + std::string(100 - number.size(), 'a') + number + "\":0,";
    }
    document.back() = '}';
    return document;
}

TEST(CanonicalJsonHostile, IsRefusedWithLittleWork) {
    std::string duplicates = members_with_one_prefix(100'000);
    duplicates.back() = ',';
    duplicates += repeat("\"same\":0,", 200'000) + "\"same\":0}";
    for (const auto& [document, error] :
         {std::pair(duplicates, CanonicalJsonError::duplicate_member),
          std::pair(repeat("[", 100'000), CanonicalJsonError::nesting_too_deep),
          std::pair(repeat("{\"a\":", 100'000), CanonicalJsonError::nesting_too_deep),
          std::pair(std::string(10'000'000, '7'), CanonicalJsonError::number_out_of_range)}) {
        std::string output;
        EXPECT_EQ(write_counted(document, output), error);
        EXPECT_LE(asked * 64 * 1024, 60 * document.size()) << to_string(error);
    }
}

TEST(CanonicalJsonHostile, IsWrittenWithLittleWork) {
    const std::string big = '"' + std::string(4'000'000, 'x') + '"';
    const std::size_t levels = idempotency::canonical_json_max_depth;
    const std::string siblings = "[" + repeat("[{}],", 100'000) + "0]";
    const std::pair<std::string, std::string> cases[] = {
        {repeat(R"({"b":0,"a":)", levels) + big + repeat("}", levels),
         repeat(R"({"a":)", levels) + big + repeat(R"(,"b":0})", levels)},
        {siblings, siblings},
        {"0." + std::string(10'000'000, '3'), "0.3333333333333333"},
        {"[" + repeat("1e20,", 100'000) + "0]", "[" + repeat("100000000000000000000,", 100'000) + "0]"}};
    for (const auto& [document, expected] : cases) {
        std::string output;
        ASSERT_EQ(write_counted(document, output), CanonicalJsonError::none);
        EXPECT_TRUE(output == expected) << document.substr(0, 20);
        EXPECT_LE(asked * 64 * 1024, 4 * (document.size() + expected.size())) << document.substr(0, 20);
    }
    for (const auto& [count, log_n] : {std::pair(10'000, 14), std::pair(100'000, 17)}) {
        const std::string document = members_with_one_prefix(static_cast<std::size_t>(count));
        std::string output;
        ASSERT_EQ(write_counted(document, output), CanonicalJsonError::none);
        EXPECT_LE(asked * 64 * 1024, 3 * document.size() * static_cast<std::size_t>(log_n)) << count;
    }
}

TEST(CanonicalJsonHostile, StopsWhereverItIsAsked) {
    for (const std::string& document :
         {members_with_one_prefix(10'000), "[\"" + repeat("\\u00e9\xC3\xA9", 100'000) + "\"]"}) {
        std::string output;
        ASSERT_EQ(write_counted(document, output), CanonicalJsonError::none);
        const std::size_t all = asked;
        ASSERT_GT(all, 5U);
        for (std::size_t stop = 1; stop <= all; ++stop) {
            ASSERT_EQ(write_counted(document, output, stop), CanonicalJsonError::cancelled) << stop << " of " << all;
            ASSERT_EQ(asked, stop);
        }
    }
}

}  // namespace
