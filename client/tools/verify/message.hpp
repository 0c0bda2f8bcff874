// HTTP messages with their whole body. Beast leaves their bytes alone, so forms and uploads pass unchanged.
#pragma once

#include <boost/beast/http/message.hpp>
#include <boost/beast/http/string_body.hpp>
#include <string>

namespace verify {

namespace http = boost::beast::http;
using Request = http::request<http::string_body>;
using Response = http::response<http::string_body>;

/// The limit for the header of a message, in bytes.
inline constexpr unsigned header_limit = 1U << 20;

[[nodiscard]] inline std::string text_of(boost::beast::string_view view) { return {view.data(), view.size()}; }

}  // namespace verify
