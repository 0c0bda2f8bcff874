// The fingerprint of queries, forms, uploads and ignored fields.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <ctime>
#include <fstream>
#include <nlohmann/json.hpp>
#include <stdexcept>
#include <string>
#include <vector>

#include "core/hex.hpp"
#include "core/http_fingerprint.hpp"

namespace http_fingerprint_test {

using idempotency::cover_body;
using idempotency::cover_form;
using idempotency::CoveredBody;
using idempotency::FormPart;
using idempotency::http_fingerprint;
using idempotency::IgnoredFields;

std::string bytes_of(const std::string& hex) {
    std::string bytes;
    for (std::size_t i = 0; i < hex.size(); i += 2) {
        bytes += static_cast<char>(std::stoi(hex.substr(i, 2), nullptr, 16));
    }
    return bytes;
}

/// The published ones, or those of tests/faults/fuzz/random_requests.py.
TEST(HttpFingerprint, AgreesWithTheVectors) {
    const char* const others = std::getenv("REQUEST_VECTORS");
    std::ifstream file(others != nullptr ? others : SOURCE_FOLDER "/tests/vectors/requests.json");
    const nlohmann::json vectors = nlohmann::json::parse(file);
    ASSERT_GE(vectors.size(), 90U);
    for (const auto& vector : vectors) {
        const auto text = [&vector](const char* member) { return vector[member].get<std::string>(); };
        const IgnoredFields ignored(vector["ignore"].get<std::vector<std::string>>());
        const CoveredBody covered = cover_body(text("content_type"), bytes_of(text("body")), ignored);
        ASSERT_EQ(covered.text, bytes_of(text("covered"))) << vector;
        ASSERT_EQ(idempotency::to_hex(http_fingerprint(text("method"), text("target"), covered)), text("sha256"))
            << vector;
    }
}

TEST(HttpFingerprint, OfJsonIsThatOfTheSpecification) {
    const std::string body = R"({"b": 1.0, "a": "\u0041"})";
    EXPECT_EQ(http_fingerprint("post", "/orders", cover_body("application/json", body)),
              idempotency::Fingerprinter().compute("POST", "/orders", body));
}

TEST(HttpFingerprint, OfAFormIsWhatSqlMakesOfItsLines) {
    const CoveredBody covered = cover_body("application/x-www-form-urlencoded", "tags=new&sku=A+1&tags=red");
    EXPECT_EQ(http_fingerprint("POST", "/orders", covered),
              idempotency::Fingerprinter().compute(
                  "POST", "/orders", "field 6:sku[0] 3:A 1\nfield 7:tags[0] 3:new\nfield 7:tags[1] 3:red\n"));
}

TEST(HttpFingerprint, KeepsTheOrderOfManyFieldsWithOneIndex) {
    std::string form;
    std::string lines;
    for (int value = 199; value >= 100; --value) {
        form += "a[0]=" + std::to_string(value) + "&";
        lines += "field 4:a[0] 3:" + std::to_string(value) + "\n";
    }
    EXPECT_EQ(cover_body("application/x-www-form-urlencoded", form).text, lines);
}

TEST(HttpFingerprint, ParsedPartsGiveTheSameAsTheBytes) {
    const std::string upload =
        "--B\r\nContent-Disposition: form-data; name=\"sku\"\r\n\r\nA\r\n"
        "--B\r\nContent-Disposition: form-data; name=\"scan\"; filename=\"a%22.png\"\r\n\r\none\r\n--B--\r\n";
    const std::vector<FormPart> parts = {
        {"scan", "a\".png", "one"}, {"photo", "", ""}, {"sent_at", std::nullopt, "17"}, {"sku", std::nullopt, "A"}};
    EXPECT_EQ(cover_form(parts, IgnoredFields({"/sent_at"})).text,
              cover_body("multipart/form-data; boundary=B", upload).text);
}

TEST(HttpFingerprint, PassesOverHeaderParametersWithoutAValue) {
    const std::string upload = "--B\r\nContent-Disposition: form-data; flag; name=\"sku\"\r\n\r\nA\r\n--B--\r\n";
    EXPECT_EQ(cover_body("multipart/form-data;; boundary=B", upload).text, "field 6:sku[0] 1:A\n");
}

// A search that starts over after each mismatch takes minutes here.
TEST(HttpFingerprint, FindsALongBoundaryInLinearTime) {
    const std::string hyphens(8'000'000, '-');
    const std::string boundary = hyphens.substr(0, 500'000) + 'x';
    const std::clock_t began = std::clock();
    EXPECT_TRUE(cover_body("multipart/form-data; boundary=" + boundary, hyphens + boundary + 'y').text ==
                hyphens + 'y');
    EXPECT_LT(std::clock() - began, 10 * CLOCKS_PER_SEC);
}

TEST(HttpFingerprint, IgnoresAMemberAtTheGreatestDepth) {
    const std::size_t arrays = idempotency::canonical_json_max_depth - 1;
    const auto nested = [](const char* text) { return std::string(arrays, '[') + text + std::string(arrays, ']'); };
    std::string pointer;
    for (std::size_t i = 0; i < arrays; ++i) {
        pointer += "/*";
    }
    EXPECT_EQ(cover_body("", nested(R"({"a":1})"), IgnoredFields({pointer + "/a"})).text, nested("{}"));
}

TEST(IgnoredFields, RefusesAWrongPointerWithItsFault) {
    const auto refused_with = [](const char* text) {
        return testing::ThrowsMessage<std::invalid_argument>(testing::HasSubstr(text));
    };
    const auto reading = [](const std::string& pointer) { return [=] { return IgnoredFields({"/a", pointer}); }; };
    EXPECT_THAT(reading(""), refused_with("does not begin with a slash"));
    EXPECT_THAT(reading("card.cipher"), refused_with("\"card.cipher\" does not begin with a slash"));
    EXPECT_THAT(reading("/a~"), refused_with("wrong escape"));
    EXPECT_THAT(reading("/a~2"), refused_with("wrong escape"));
    EXPECT_THAT(reading("/items/*"), refused_with("ends with a star"));
}

}  // namespace http_fingerprint_test
