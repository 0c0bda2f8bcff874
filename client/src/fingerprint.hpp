// The fingerprints of an HTTP request, in the current format and in those of older stored keys.
#pragma once

#include <string>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency {

/// The fingerprints of one request. Each fingerprint has 64 hexadecimal digits.
struct Fingerprints {
    std::string current;
    /// The fingerprints that the same request has in older formats, where they differ from `current`. A JSON body
    /// has none, unless the operation has ignored fields.
    std::vector<std::string> older;
};

/// @throws ProgramError if an ignored field is not a JSON Pointer
[[nodiscard]] Fingerprints fingerprints_of(const http::Request& request,
                                           const std::vector<std::string>& ignored_fields);

/// The fingerprint of a request whose body is too large to parse.
[[nodiscard]] Fingerprints fingerprints_of_bytes(const http::Request& request);

}  // namespace idempotency
