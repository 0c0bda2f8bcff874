// Converts our response to that of cpp-httplib.
#pragma once

#include <httplib.h>
#include <strings.h>

#include <string>
#include <utility>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency::detail {

inline bool is_header(const std::string& name, const char* expected) { return strcasecmp(name.c_str(), expected) == 0; }

/// Adds a line after those of the same name. The hash table of some versions of httplib would put it elsewhere.
inline void append_header(httplib::Headers& headers, const std::string& name, const std::string& value) {
    std::vector<std::string> values;
    for (auto [line, end] = headers.equal_range(name); line != end; ++line) {
        values.push_back(std::move(line->second));
    }
    values.push_back(value);
    headers.emplace(name, "");
    auto line = headers.equal_range(name).first;
    for (std::string& in_order : values) {
        (line++)->second = std::move(in_order);
    }
}

/// Keeps the cookies that the application has set already, and its headers of other names, such as those of CORS.
inline void send_to_httplib(http::Response from, httplib::Response& response) {
    response.status = from.status;
    for (const auto& [name, value] : from.headers) {
        if (!is_header(name, "Set-Cookie")) {
            response.headers.erase(name);
        }
    }
    for (const auto& [name, value] : from.headers) {
        append_header(response.headers, name, value);
    }
    response.body = std::move(from.body);
}

}  // namespace idempotency::detail
