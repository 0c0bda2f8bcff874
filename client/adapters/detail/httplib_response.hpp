// A response of ours as one of cpp-httplib.
// Used by both adapters for that server.
#pragma once

#include <httplib.h>

#include <string_view>
#include <utility>

#include "idempotency/http.hpp"

namespace idempotency::detail {

/// Keeps headers that the application has set already, such as those of CORS.
inline void send_to_httplib(http::Response from, httplib::Response& response) {
    response.status = from.status;
    for (const auto& [name, value] : from.headers) {
        response.headers.erase(name);
    }
    response.headers.insert(from.headers.begin(), from.headers.end());
    // The hash table of newer versions does not keep the order of the values of one name.
    for (const auto& [name, first] : from.headers) {
        auto line = response.headers.equal_range(name).first;
        for (const std::string_view value : from.headers.all(name)) {
            (line++)->second = value;
        }
    }
    response.body = std::move(from.body);
}

}  // namespace idempotency::detail
