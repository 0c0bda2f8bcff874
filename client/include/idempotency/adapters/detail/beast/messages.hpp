// Translates between the messages of Boost.Beast and ours.
#pragma once

// First, because the Beast of Boost 1.74 needs it, and does not include it.
#include <cstdint>

#include <boost/beast/http/message.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/version.hpp>
#include <string>

#include "idempotency/http.hpp"

// Some older versions of Boost work, so this is only a warning.
#if BOOST_VERSION < 107400
#warning "pg_idempotency supports the Beast of Boost 1.74 and later. Update Boost."
#endif

namespace idempotency::detail {

using BeastRequest = boost::beast::http::request<boost::beast::http::string_body>;
using BeastResponse = boost::beast::http::response<boost::beast::http::string_body>;

inline http::Request from_beast(const BeastRequest& request) {
    http::Request translated{std::string(request.method_string()), std::string(request.target()), {}, request.body()};
    for (const auto& field : request) {
        translated.headers.add(std::string(field.name_string()), std::string(field.value()));
    }
    return translated;
}

inline BeastResponse to_beast(const BeastRequest& request, const http::Response& from) {
    BeastResponse response(static_cast<boost::beast::http::status>(from.status), request.version());
    for (const auto& [name, value] : from.headers) {
        response.insert(name, value);
    }
    response.keep_alive(request.keep_alive());
    response.body() = from.body;
    response.prepare_payload();
    if (from.status == 204) {
        response.erase(boost::beast::http::field::content_length);  // RFC 9110 section 8.6
    }
    if (request.method() == boost::beast::http::verb::head) {
        response.body().clear();  // the response to HEAD keeps only the Content-Length (RFC 9110 section 9.3.2)
    }
    return response;
}

}  // namespace idempotency::detail
