// The fingerprints of an HTTP request: that of today, and those that older versions of this library made.
// Called by call.cpp.
#pragma once

#include <string>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency {

/// Each as 64 hexadecimal digits.
struct Fingerprints {
    std::string current;
    std::vector<std::string> older;  ///< none for JSON, unless it has ignored fields
};

/// @throws ProgramError if an ignored field is not a JSON Pointer
[[nodiscard]] Fingerprints fingerprints_of(const http::Request& request,
                                           const std::vector<std::string>& ignored_fields);

}  // namespace idempotency
