// Which requests match a Route, and with which path parameters.
#include <gtest/gtest.h>

#include <format>
#include <optional>
#include <random>
#include <string>

#include "idempotency/operation.hpp"

namespace {

using idempotency::http::PathParameters;

std::optional<PathParameters> matched(const std::string& path, const std::string& target, const char* method = "GET") {
    idempotency::http::Request request{method, target, {}, {}};
    const bool is_match = idempotency::Route{"GET", path, {}}.match(request);
    EXPECT_TRUE(is_match || request.path_parameters.empty());
    return is_match ? std::optional(request.path_parameters) : std::nullopt;
}

TEST(Routes, NameTheParametersOfAPath) {
    EXPECT_EQ(matched("/", "/"), PathParameters());
    EXPECT_EQ(matched("/orders/{id}/items/{n}", "/orders/7/items/2?x=/y"), (PathParameters{{"id", "7"}, {"n", "2"}}));
    EXPECT_EQ(matched("/café/{id}", "/caf%C3%A9/a%2Fb+c%"), (PathParameters{{"id", "a/b+c%"}}));
}

TEST(Routes, CanMixParametersAndTextInASegment) {
    EXPECT_EQ(matched("/orders/{id}:cancel", "/orders/a:b:cancel"), (PathParameters{{"id", "a:b"}}));
    EXPECT_EQ(matched("/v{n}/{name}.{type}", "/v2/.a.tar.gz"),
              (PathParameters{{"n", "2"}, {"name", ".a"}, {"type", "tar.gz"}}));
    for (const char* const target : {"/orders/:cancel", "/orders/7", "/orders/7:cancelled", "/orders/7:refund"}) {
        EXPECT_EQ(matched("/orders/{id}:cancel", target), std::nullopt) << target;
    }
    EXPECT_EQ(matched("/{name}.{type}", "/readme"), std::nullopt);
}

TEST(Routes, NeedEachSegment) {
    for (const char* const target : {"", "*", "/orders", "/orders/", "/orders/7/", "/orders/7/8", "//7", "/orders%2F7",
                                     "/ordersx/7", "orders/7"}) {
        EXPECT_EQ(matched("/orders/{id}", target), std::nullopt) << target;
    }
}

TEST(Routes, NeedTheirMethodExceptThatHeadMatchesGet) {
    EXPECT_TRUE(matched("/orders", "/orders", "HEAD"));
    EXPECT_FALSE(matched("/orders", "/orders", "POST"));
}

TEST(Routes, ReturnAnyEncodedValue) {
    std::mt19937 random(1);  // NOLINT(*-msc32-c,*-msc51-cpp,bugprone-random-generator-seed): a test has to repeat
    for (int round = 0; round < 500; ++round) {
        std::string value;
        std::string encoded;
        for (auto size = 1 + random() % 8; size > 0; --size) {
            const auto byte = static_cast<unsigned char>(random());
            value += static_cast<char>(byte);
            encoded += std::format("%{:02X}", byte);
        }
        EXPECT_EQ(matched("/a/{id}.json/b", "/a/" + encoded + ".json/b"), (PathParameters{{"id", value}}));
    }
}

}  // namespace
