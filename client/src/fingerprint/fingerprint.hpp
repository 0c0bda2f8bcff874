// The fingerprints of an HTTP request, in the current format and in those of older stored keys.
#pragma once

#include <string>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency {

/// The fingerprints of one request. Each fingerprint has 64 hexadecimal digits.
struct Fingerprints {
    std::string current;
    std::vector<std::string> older;  ///< see older_fingerprints_of()
};

/// @param is_sealed whether the result is going to be keyed with a secret
/// @throws ProgramError if an ignored field is not a JSON Pointer
[[nodiscard]] std::string fingerprint_of(const http::Request& request, const std::vector<std::string>& ignored_fields,
                                         bool is_sealed);

/// The fingerprint of a request whose body is too large to parse.
[[nodiscard]] std::string fingerprint_of_bytes(const http::Request& request);

/// The other fingerprints that a stored key of this request can have: those of older formats, and that from before its
/// operation had ignored fields. Each takes another pass over the body.
[[nodiscard]] std::vector<std::string> older_fingerprints_of(const http::Request& request, const std::string& current);

}  // namespace idempotency
