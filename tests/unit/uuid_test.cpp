// UUIDs as text.
#include <gtest/gtest.h>

#include <chrono>
#include <set>
#include <string>

#include "idempotency/core/uuid.hpp"

using idempotency::Uuid;

TEST(Uuid, EveryCharacterIsChecked) {
    const std::string valid = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0ff";
    for (std::size_t i = 0; i < valid.size(); ++i) {
        for (int c = 0; c < 256; ++c) {
            std::string text = valid;
            text[i] = static_cast<char>(c);
            const bool fits =
                valid[i] == '-' ? c == '-' : std::string("0123456789abcdefABCDEF").find(text[i]) != std::string::npos;
            ASSERT_EQ(Uuid::parse(text).has_value(), fits) << i << " " << c;
        }
    }
}

TEST(Uuid, KnowsOrderVersionAndVariant) {
    EXPECT_LT(*Uuid::parse("01890a5d-ac96-7b7c-8f89-37c3d0a6c000"),
              *Uuid::parse("01890a5d-ac97-7000-8000-000000000000"));
    const auto first_version = Uuid::parse("c232ab00-9414-11ec-b3c8-9f6bdeced846");
    EXPECT_EQ(first_version->version(), 1);
    EXPECT_TRUE(first_version->is_rfc9562());
    EXPECT_FALSE(Uuid{}.is_rfc9562());
}

TEST(Uuid, OfVersion7HasThePresentTimeAndIsNew) {
    const auto now = [] { return std::chrono::system_clock::now().time_since_epoch() / std::chrono::milliseconds(1); };
    std::set<Uuid> made;
    for (int round = 0; round < 1000; ++round) {
        const auto before = now();
        const Uuid uuid = Uuid::v7();
        EXPECT_GE(uuid.unix_milliseconds(), before);
        EXPECT_LE(uuid.unix_milliseconds(), now());
        EXPECT_EQ(uuid.version(), 7);
        EXPECT_TRUE(uuid.is_rfc9562());
        EXPECT_TRUE(made.insert(uuid).second);
    }
}
