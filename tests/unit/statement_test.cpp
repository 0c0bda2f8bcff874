// Who is to blame if Operation::statement cannot read a value: the client, or a row of the application.
#include "src/store/statement.hpp"

#include <gtest/gtest.h>

#include <string>
#include <utility>

namespace idempotency {
namespace {

TEST(InvalidValue, IsTracedWithTheQuotationMarksOfEachLanguage) {
    const std::pair<std::string, std::string> messages[] = {{"integer: \"", "\""}, {"integer: »", "«"},
                                                            {"integer: «", "»"},   {"integer : « ", " »"},
                                                            {"\"", "\" integer"},  {"\"integer\": \"", "\""}};
    http::Request request;
    request.body = R"({"amount": "many", "size": "5\" or «6»"})";
    for (const auto& [before, after] : messages) {
        SCOPED_TRACE(before);
        EXPECT_TRUE(is_about(request, Error("22P02", before + "many" + after)));
        EXPECT_TRUE(is_about(request, Error("22P02", before + "5\" or «6»" + after)));
        EXPECT_FALSE(is_about(request, Error("22P02", before + "from a row" + after)));
    }
}

}  // namespace
}  // namespace idempotency
