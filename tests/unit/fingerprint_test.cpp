// The fingerprint: its definition, and the published vectors, which cover canonical JSON as well.
// Run by ctest.
#include <gtest/gtest.h>
#include <openssl/sha.h>

#include <cstdlib>
#include <fstream>
#include <nlohmann/json.hpp>
#include <string>

#include "core/final_status.hpp"
#include "idempotency/core/fingerprint.hpp"

namespace {

using idempotency::CanonicalJson;
using idempotency::CanonicalJsonError;
using idempotency::Fingerprint;
using idempotency::Fingerprinter;

TEST(Fingerprint, Definition) {
    const auto sha256 = [](const std::string& text) {
        Fingerprint value;
        SHA256(reinterpret_cast<const unsigned char*>(text.data()), text.size(), value.data());
        return value;
    };
    Fingerprinter fingerprinter;
    EXPECT_EQ(fingerprinter.compute("post", "/api/v1/orders", R"({"b":1.0,"a":"\u0041"})"),
              sha256("POST\n/api/v1/orders\n{\"a\":\"A\",\"b\":1}"));
    EXPECT_EQ(fingerprinter.compute("DELETE", "/api/v1/orders/1", ""), sha256("DELETE\n/api/v1/orders/1\n"));
    EXPECT_EQ(fingerprinter.compute("POST", "/a", "not json"), sha256("POST\n/a\nnot json"));
}

std::string to_hex(std::string_view bytes) {
    std::string text;
    for (const char c : bytes) {
        text += "0123456789abcdef"[static_cast<unsigned char>(c) >> 4];
        text += "0123456789abcdef"[c & 0x0F];
    }
    return text;
}

std::string from_hex(const std::string& hex) {
    std::string bytes;
    for (std::size_t i = 0; i < hex.size(); i += 2) {
        bytes += static_cast<char>(std::stoi(hex.substr(i, 2), nullptr, 16));
    }
    return bytes;
}

/// Or those of tests/faults/fuzz/differential, which do not say why there is no canonical form.
TEST(Fingerprint, PublishedVectors) {
    const char* const others = std::getenv("VECTORS");
    std::ifstream file(others != nullptr ? others : SOURCE_FOLDER "/tests/vectors/fingerprint.json");
    const nlohmann::json vectors = nlohmann::json::parse(file);
    ASSERT_GE(vectors.size(), 100U);
    Fingerprinter fingerprinter;
    CanonicalJson canonical_json;  // one for all: its buffers carry nothing from a document to the next
    for (const auto& vector : vectors) {
        SCOPED_TRACE(vector["name"]);
        const std::string body = from_hex(vector["body"]);
        const auto value =
            fingerprinter.compute(vector["method"].get<std::string>(), vector["path"].get<std::string>(), body);
        ASSERT_TRUE(value);
        EXPECT_EQ(to_hex({reinterpret_cast<const char*>(value->data()), value->size()}),
                  vector.value("in_plain_row", vector["sha256"].get<std::string>()));
        EXPECT_EQ(vector.value("reason", to_string(fingerprinter.body_error())), to_string(fingerprinter.body_error()));
        if (body.empty()) {
            continue;
        }
        std::string canonical;
        const bool has_one = canonical_json.write(body, canonical) == CanonicalJsonError::none;
        EXPECT_EQ(has_one ? nlohmann::json(to_hex(canonical)) : nullptr, vector["canonical"]);
        if (has_one) {
            std::string again;
            EXPECT_EQ(canonical_json.write(canonical, again), CanonicalJsonError::none);
            EXPECT_EQ(again, canonical) << "the canonical form is its own";
        }
    }
}

TEST(Fingerprint, NothingWhenCancelled) {
    Fingerprinter fingerprinter;
    EXPECT_FALSE(fingerprinter.compute("POST", "/a", "{}", {.cancelled = [] { return true; }}));
    EXPECT_EQ(fingerprinter.body_error(), CanonicalJsonError::cancelled);
}

TEST(FinalStatus, IsSuccessOrOneOfTheListedErrors) {
    std::string errors;
    for (int status = 100; status < 600; ++status) {
        EXPECT_EQ(idempotency::is_success(status), status / 100 == 2);
        errors += idempotency::is_final_error(status) ? std::to_string(status) + " " : "";
    }
    EXPECT_EQ(errors, "400 403 404 409 410 412 413 415 422 ");
}

}  // namespace
