// libFuzzer target: the key parser never crashes, and what it accepts is one key in every spelling.
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <memory>
#include <regex>
#include <string>

#include "idempotency/core/key.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    const auto bytes = std::make_unique<char[]>(size);
    if (size > 0) {
        std::memcpy(bytes.get(), data, size);
    }
    const std::string_view value(bytes.get(), size);
    const auto uuid = idempotency::Uuid::parse(value);
    if (uuid && idempotency::Uuid::parse(uuid->to_string()) != uuid) {
        std::abort();
    }
    const auto key = idempotency::parse_key(value);
    if (!key) {
        return 0;
    }
    // A key that is not of version 7 has to be the number that a browser sends in quotes.
    static const std::regex of_browser("^\"([0-9]{1,20})\"");
    std::cmatch number;
    const bool is_right =
        std::regex_search(value.data() + value.find_first_not_of(" \t"), value.data() + size, number, of_browser)
            ? idempotency::parse_key(number.str(1), idempotency::KeyFormat::text) == key
            : key->version() == 7 && idempotency::parse_key("\t\"" + key->to_string() + "\" ") == key;
    if (!is_right || !key->is_rfc9562()) {
        std::abort();
    }
    return 0;
}
