// The stored form of a step's refusal, which every later release has to read.
#include "src/store/step_refusal.hpp"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>

namespace {

TEST(StepRefusal, OfFormat7OpensWhole) {
    const char* const stored = R"({"idempotency_refusal": {"code": "sold_out", "type": "about:blank", "detail": "Gone.",
        "errors": [{"code": "gone", "detail": "Choose another.", "pointer": "#/sku"}], "status": 409,
        "headers": {"Link": ["</a>", "</b>"]}, "members": {"sku": "A-1"}, "json_members": {"left": "0"}}})";
    const idempotency::Problem problem = idempotency::store::refusal_in(stored).value();
    EXPECT_EQ(problem.code, "sold_out");
    EXPECT_EQ(nlohmann::json::parse(idempotency::store::result_of_refusal(problem)), nlohmann::json::parse(stored));
}

}  // namespace
