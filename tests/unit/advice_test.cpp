// What the log tells an operator to change. No client can see that, so the conformance program has no rule for it.
#include "exchange_fixture.hpp"

namespace exchange_test {
namespace {

class Advice : public ExchangeTest {
protected:
    void refuse_key(const std::string& code, const std::string& format, const json& headers = json::object()) {
        const json error{{"code", code}};
        const json problem{{"detail", "The header Idempotency-Key must be " + format},
                           {"errors", json::array({error})}};
        Driven& driven = started();
        driven.begins();
        EXPECT_EQ(driven.says("send", 400, headers, in_hex(problem.dump())), "respond 400");
    }
};

TEST_F(Advice, KeyOfAnotherFormatNamesTheOptionOnce) {
    refuse_key("invalid_format", "one UUID of version 7.");
    refuse_key("invalid_format", "one UUID of version 7.");
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("key_format")));
}

TEST_F(Advice, KeyFormatIsNotNamedIfItCannotHelp) {
    refuse_key("required", "one UUID of version 7.");
    refuse_key("invalid_format", "1 to 255 visible characters.");
    refuse_key("invalid_format", "a UUID, says the handler.", {{"Idempotent-Replay", "true"}});
    EXPECT_THAT(log.warnings, ElementsAre());
}

TEST_F(Advice, UnknownKeyFormatIsRefusedAtTheStart) {
    EXPECT_THAT([] { Service({.key_format = "uuidv4"}); }, testing::ThrowsMessage<ProgramError>(HasSubstr("uuidv7")));
}

TEST_F(Advice, UnknownPrincipalNamesTheOptionOnce) {
    for (int count = 0; count < 2; ++count) {
        Driven& driven = started();
        driven.begins();
        driven.says("send", 401, json::object(), in_hex(R"({"code": "unknown_principal"})"));
    }
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr("create_principals")));
    EXPECT_THAT(log.warnings, ElementsAre(HasSubstr(R"("Own".principals)")));
}

TEST_F(Advice, IgnoredKeyOfAWriteWarnsOnce) {
    operation.keyed = false;
    request.method = "GET";
    started();
    EXPECT_THAT(log.warnings, ElementsAre());
    request.method = "POST";
    started();
    started();
    EXPECT_THAT(log.warnings, ElementsAre(::testing::ContainsRegex("Operation::keyed.*leave a batch")));
}

}  // namespace
}  // namespace exchange_test
