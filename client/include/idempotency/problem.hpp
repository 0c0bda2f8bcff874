// Problem documents (RFC 9457): the body of an error response.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "idempotency/core/export.hpp"
#include "idempotency/http.hpp"

namespace idempotency {

/// An error response. Programs test `code`, people read `detail`.
struct IDEMPOTENCY_EXPORT Problem {
    /// One thing that is wrong with a request.
    struct Invalid {
        std::string pointer;  ///< where: "#/quantity" in the body, or "#header/If-Match"
        std::string code;     ///< e.g. "invalid_format"
        std::string detail;   ///< what is expected
    };

    int status = 500;                                 ///< HTTP status
    std::string code;                                 ///< e.g. "sold_out"
    std::string detail;                               ///< what happened, and what to do
    std::vector<Invalid> errors = {};                 ///< what is wrong with the request, one by one
    std::map<std::string, std::string> members = {};  ///< further members that are texts
    /// Further members as JSON: {{"balance", "30"}, {"accounts", R"(["/accounts/1"])"}}
    std::map<std::string, std::string> json_members = {};
    http::Headers headers = {};  ///< more headers, such as WWW-Authenticate (401), Allow (405) or Retry-After (429)
    std::string type = "about:blank";  ///< a link to the documentation of this error

    /// application/problem+json, with the phrase of the status as its title.
    /// @throws std::logic_error if a value of json_members is not JSON
    [[nodiscard]] http::Response to_response(const std::string& correlation_id) const;
};

}  // namespace idempotency
