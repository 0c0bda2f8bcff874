// Canonical JSON beyond the published vectors: the order of members, where blocks of bytes end, and where an error is.
// Run by ctest.
#include <gtest/gtest.h>

#include <nlohmann/json.hpp>
#include <sstream>
#include <string>
#include <vector>

#include "idempotency/core/canonical_json.hpp"

namespace {

std::string canonical(std::string_view document) {
    idempotency::CanonicalJson canonical_json;
    std::string output;
    const idempotency::CanonicalJsonError error = canonical_json.write(document, output);
    return error == idempotency::CanonicalJsonError::none ? output : "error: " + std::string(to_string(error));
}

TEST(JCS, RFC8785Vectors) {
    // Section 3.2.2 and 3.2.3.
    EXPECT_EQ(canonical(R"({
      "numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
      "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/",
      "literals": [null, true, false]
    })"),
              R"({"literals":[null,true,false],"numbers":[333333333.3333333,1e+30,4.5,0.002,1e-27],)"
              R"("string":"€$\u000f\nA'B\"\\\\\"/"})");
    EXPECT_EQ(canonical(R"({"\u20ac": "Euro Sign", "\r": "Carriage Return", "\ufb33": "Hebrew Letter Dalet With Dagesh",
      "1": "One", "\ud83d\ude00": "Emoji: Grinning Face", "\u00f6": "Latin Small Letter O With Diaeresis"})"),
              R"({"\r":"Carriage Return","1":"One","ö":"Latin Small Letter O With Diaeresis","€":"Euro Sign",)"
              "\"\U0001F600\":\"Emoji: Grinning Face\",\"\uFB33\":\"Hebrew Letter Dalet With Dagesh\"}");
}

/// Names in canonical order, escaped as a document may have them. Every pair is tried both ways round.
TEST(CanonicalJson, OrdersEveryPairOfNames) {
    std::istringstream list(
        R"(|\u0000|\u0000\u0000|\u0001|\b|\u0009|\n|\r|\u001f| |\u0022|#|0|[|\\|\\a|]|a|a\u0000|a b|aaaaaaa|aaaaaaaa)"
        R"(|aaaaaaaa\n|aaaaaaaaa|aaaaaaaab|aaaaaaaa\u00e9|aaaaaaaa\ud83d\ude00|aaaaaaaa\ue000|\u007f|\u0080|\u07ff)"
        R"(|\u0800|\ud7ff|\ud800\udc00|\udbff\udfff|\ue000|\uefff|\uffff)");
    std::vector<std::string> names;
    for (std::string name; std::getline(list, name, '|');) {
        names.push_back('"' + name + '"');
    }
    for (std::size_t i = 0; i < names.size(); ++i) {
        for (std::size_t j = i + 1; j < names.size(); ++j) {
            const std::string one = names[i] + ":1";
            const std::string two = names[j] + ":2";
            const std::string in_order = canonical('{' + one + ',' + two + '}');
            EXPECT_EQ(in_order.find(canonical(names[i]) + ":1,"), 1U) << in_order;
            EXPECT_EQ(canonical('{' + two + ',' + one + '}'), in_order);
        }
    }
}

TEST(CanonicalJson, OrdersObjectsInObjects) {
    EXPECT_EQ(
        canonical(
            R"({"b":{"d":[{"z":1,"y":{"b":2,"a":1}},{"a":0}],"c":2},"a":{"a":{"b":1,"a":{}}},"c":[{"b":1,"a":2}]})"),
        R"({"a":{"a":{"a":{},"b":1}},"b":{"c":2,"d":[{"y":{"a":1,"b":2},"z":1},{"a":0}]},"c":[{"a":2,"b":1}]})");
    // Records of one shape, then one of another with as many members.
    EXPECT_EQ(canonical(R"([{"b":1,"a":2},{"b":3,"a":4},{"a":5,"b":6},{"d":7,"c":8},{"c":9,"a":0}])"),
              R"([{"a":2,"b":1},{"a":4,"b":3},{"a":5,"b":6},{"c":8,"d":7},{"a":0,"c":9}])");
}

TEST(CanonicalJson, FindsDuplicatesHoweverTheyAreWritten) {
    for (const char* text : {R"({"\n":1,"\u000A":2})", R"({"/":1,"\/":2})", R"({"\ud83d\ude00":1,"😀":2})",
                             R"({"aaaaaaaaaaaa":1,"b":2,"aaaaaaaaaaaa":3})", R"([{"b":1,"a":2},{"a":1,"a":2}])",
                             R"({"x":{"c":1,"b":1,"c":1},"y":0})"}) {
        EXPECT_EQ(canonical(text), "error: duplicate member name") << text;
    }
}

TEST(CanonicalJson, WritesEveryControlCharacterWithItsShortestEscape) {
    for (char c = 0; c < 0x20; ++c) {
        const std::string hex{c < 0x10 ? '0' : '1', "0123456789ABCDEF"[c & 15]};
        EXPECT_EQ(canonical("\"\\u00" + hex + '"'), nlohmann::json(std::string(1, c)).dump());
        EXPECT_EQ(canonical("\"a" + std::string(1, c) + '"'), "error: not JSON") << hex;
    }
}

TEST(CanonicalJson, WritesTheFirstAndLastCharacterOfEachUtf8Length) {
    EXPECT_EQ(canonical(R"("\u007f\u0080")"), "\"\x7F\xC2\x80\"");
    EXPECT_EQ(canonical(R"("\u07ff\u0800")"), "\"\xDF\xBF\xE0\xA0\x80\"");
    EXPECT_EQ(canonical(R"("\uffff\ud800\udc00")"), "\"\xEF\xBF\xBF\xF0\x90\x80\x80\"");
    EXPECT_EQ(canonical(R"("\udbff\udfff")"), "\"\xF4\x8F\xBF\xBF\"");
}

/// Blocks of sixteen bytes are read at once: special characters at every position, and documents that end at every position.
TEST(CanonicalJson, SpecialCharactersMayStandAnywhere) {
    for (std::size_t before = 0; before < 40; ++before) {
        for (std::size_t after = 0; after < 20; ++after) {
            const std::string head = "[\"" + std::string(before, 'x');
            const std::string tail = std::string(after, 'y') + "\"]";
            EXPECT_EQ(canonical(head + "\\u00e9" + tail), head + "\xC3\xA9" + tail);
            EXPECT_EQ(canonical(head + "\xE2\x82\xAC" + tail), head + "\xE2\x82\xAC" + tail);
            EXPECT_EQ(canonical(head + "\\\"" + tail), head + "\\\"" + tail);
            EXPECT_EQ(canonical(head + "\x01" + tail), "error: not JSON");
            EXPECT_EQ(canonical(head + "\xE2\x82" + tail), "error: invalid UTF-8");
        }
        EXPECT_EQ(canonical("[" + std::string(before, ' ') + "1" + std::string(before, '\n') + ",\t2]"), "[1,2]");
    }
}

TEST(CanonicalJson, EveryPrefixOfADocumentIsRefused) {
    const std::string document =
        R"({"k\u00e9y":[1.5e3,-0.25,true,false,null,"\ud83d\ude00\n",{"b":{},"a":[]}],"é":"x"})";
    ASSERT_NE(canonical(document).substr(0, 6), "error:");
    for (std::size_t size = 0; size < document.size(); ++size) {
        // A copy of its own, so that reading beyond its end is seen by the address sanitizer.
        const std::vector<char> prefix(document.begin(), document.begin() + static_cast<std::ptrdiff_t>(size));
        EXPECT_EQ(canonical({prefix.data(), prefix.size()}).substr(0, 6), "error:") << size;
    }
}

TEST(CanonicalJson, TellsWhereTheErrorIs) {
    const auto error_offset = [](std::string_view document) {
        idempotency::CanonicalJson canonical_json;
        std::string output;
        EXPECT_NE(canonical_json.write(document, output), idempotency::CanonicalJsonError::none) << document;
        return canonical_json.error_offset();
    };
    EXPECT_EQ(error_offset("[1, x]"), 4U);
    EXPECT_EQ(error_offset("{} x"), 3U);
    EXPECT_EQ(error_offset("[1e999]"), 1U);
    EXPECT_EQ(error_offset(R"({"a":1,"b":2,"\u0061":3})"), 13U);
    EXPECT_EQ(error_offset(R"(["ab\ud800"])"), 4U);
    EXPECT_EQ(error_offset("\"abc\xFF\""), 4U);
    EXPECT_EQ(error_offset(std::string(1001, '[')), 1000U);
}

TEST(CanonicalJson, LongDigitsAndExponentsCancelOut) {
    const std::string zeros(100'000, '0');
    EXPECT_EQ(canonical("1" + zeros + "e-100000"), "1");
    EXPECT_EQ(canonical("0." + zeros + "1e100002"), "10");
    EXPECT_EQ(canonical("0." + zeros + "1"), "0");
    EXPECT_EQ(canonical("0e999999999999999999999"), "0");
    EXPECT_EQ(canonical("1e-99999999999999999999"), "0");
    EXPECT_EQ(canonical("1e99999999999999999999"), "error: number beyond the range of a double");
}

}  // namespace
