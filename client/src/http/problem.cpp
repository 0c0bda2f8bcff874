// Problem documents (RFC 9457).
#include "idempotency/problem.hpp"

#include <nlohmann/json.hpp>

#include "base/program_error.hpp"

namespace idempotency {
namespace {

/// The phrase of a status, from the registry of IANA.
const char* phrase_of(int status) {
    switch (status) {
        // clang-format off
        case 400: return "Bad Request";
        case 401: return "Unauthorized";
        case 402: return "Payment Required";
        case 403: return "Forbidden";
        case 404: return "Not Found";
        case 405: return "Method Not Allowed";
        case 406: return "Not Acceptable";
        case 407: return "Proxy Authentication Required";
        case 408: return "Request Timeout";
        case 409: return "Conflict";
        case 410: return "Gone";
        case 411: return "Length Required";
        case 412: return "Precondition Failed";
        case 413: return "Content Too Large";
        case 414: return "URI Too Long";
        case 415: return "Unsupported Media Type";
        case 416: return "Range Not Satisfiable";
        case 417: return "Expectation Failed";
        case 421: return "Misdirected Request";
        case 422: return "Unprocessable Content";
        case 423: return "Locked";
        case 424: return "Failed Dependency";
        case 425: return "Too Early";
        case 426: return "Upgrade Required";
        case 428: return "Precondition Required";
        case 429: return "Too Many Requests";
        case 431: return "Request Header Fields Too Large";
        case 451: return "Unavailable For Legal Reasons";
        case 500: return "Internal Server Error";
        case 501: return "Not Implemented";
        case 502: return "Bad Gateway";
        case 503: return "Service Unavailable";
        case 504: return "Gateway Timeout";
        case 505: return "HTTP Version Not Supported";
        case 506: return "Variant Also Negotiates";
        case 507: return "Insufficient Storage";
        case 508: return "Loop Detected";
        case 511: return "Network Authentication Required";
        default: return "Error";
            // clang-format on
    }
}

nlohmann::ordered_json json_of_member(const std::string& name, const std::string& text) {
    nlohmann::ordered_json value = nlohmann::ordered_json::parse(text, nullptr, false);
    return value.is_discarded() ? throw ProgramError("the member " + name + " of a problem is not JSON") : value;
}

}  // namespace

http::Response Problem::to_response(const std::string& correlation_id) const {
    nlohmann::ordered_json document{
        {"type", type}, {"title", phrase_of(status)}, {"status", status}, {"detail", detail}, {"code", code}};
    for (const auto& [name, value] : members) {
        document[name] = value;
    }
    for (const auto& [name, text] : json_members) {
        document[name] = json_of_member(name, text);
    }
    for (const Invalid& error : errors) {
        document["errors"].push_back({{"pointer", error.pointer}, {"code", error.code}, {"detail", error.detail}});
    }
    document["correlation_id"] = correlation_id;
    // A member may repeat bytes of the request that are not UTF-8.
    constexpr auto replace = nlohmann::ordered_json::error_handler_t::replace;
    http::Response response{status, headers, document.dump(-1, ' ', false, replace)};
    response.headers.set("Content-Type", "application/problem+json");
    return response;
}

}  // namespace idempotency
