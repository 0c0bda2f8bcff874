// Whether a form brings a key of its own.
#include "form.hpp"

#include <algorithm>
#include <optional>
#include <vector>

#include "core/form_parser.hpp"

namespace verify {
namespace {

using Parts = std::vector<idempotency::FormPart>;

/// Returns nothing if the body is not a form.
std::optional<Parts> form_of(const Request& request) {
    const std::string content_type = text_of(request[http::field::content_type]);
    const std::string type = idempotency::media_type_of(content_type);
    if (type == "application/x-www-form-urlencoded") {
        return idempotency::parse_urlencoded(request.body());
    }
    const std::optional<std::string> boundary = idempotency::header_parameter(content_type, "boundary");
    if (type == "multipart/form-data" && boundary && !boundary->empty()) {
        return idempotency::parse_multipart(request.body(), *boundary);
    }
    return std::nullopt;
}

/// Tests often stand in for a browser without its headers, so the response counts too.
bool is_for_browser(const Request& request, const Response& response) {
    const bool wants_page = text_of(request[http::field::accept]).contains("text/html");
    const bool is_page = idempotency::media_type_of(text_of(response[http::field::content_type])) == "text/html";
    const bool is_redirect = response.result_int() / 100 == 3;
    return wants_page || is_page || is_redirect;
}

}  // namespace

bool has_key_field(const Request& request) {
    return std::ranges::any_of(form_of(request).value_or(Parts()), [](const idempotency::FormPart& part) {
        return part.name == "idempotency_key" && !part.file_name && !part.content.empty();
    });
}

FormKey form_key_of(const Request& request, const Response& response, bool is_header_ours) {
    if (has_key_field(request)) {
        return FormKey::not_needed;
    }
    // No script can add a header here. Some browsers send one by themselves, but the others do not.
    if (request["Sec-Fetch-Mode"] == "navigate") {
        return FormKey::missing_in_browser;
    }
    if (!is_header_ours || !form_of(request)) {
        return FormKey::not_needed;
    }
    return is_for_browser(request, response) ? FormKey::missing_in_browser : FormKey::missing_in_client;
}

}  // namespace verify
