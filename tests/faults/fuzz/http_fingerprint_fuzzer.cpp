// libFuzzer target: no body, type or pointer crashes the fingerprint, and SQL gets the same one from the covered body.
// An input is a line with a Content-Type, a line with a pointer, and the body.
#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <stdexcept>

#include "core/http_fingerprint.hpp"
#include "core/long_numbers.hpp"

namespace {

std::string_view take_line(std::string_view& text) {
    const std::string_view line = text.substr(0, text.find('\n'));
    text.remove_prefix(std::min(line.size() + 1, text.size()));
    return line;
}

idempotency::IgnoredFields ignoring(std::string_view pointer) try {
    return idempotency::IgnoredFields({std::string(pointer)});
} catch (const std::invalid_argument&) {
    return {};
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using idempotency::CoveredBody;
    std::string_view input(reinterpret_cast<const char*>(data), size);
    const std::string_view content_type = take_line(input);
    const idempotency::IgnoredFields ignored = ignoring(take_line(input));
    const CoveredBody covered = idempotency::cover_body(content_type, input, ignored);

    idempotency::Fingerprinter as_in_sql;
    idempotency::Fingerprint expected = as_in_sql.compute("POST", "/", covered.text).value();
    if (covered.exact) {  // the covered text has lost the digits of its long numbers
        expected = idempotency::long_numbers::join(expected, as_in_sql.compute("POST", "/", *covered.exact).value());
    }
    if (idempotency::marked_if_wide(idempotency::http_fingerprint("POST", "/", covered), covered) != expected) {
        std::abort();
    }
    if (covered.kind == CoveredBody::Kind::json && as_in_sql.body_error() != idempotency::CanonicalJsonError::none) {
        std::abort();
    }
    return 0;
}
