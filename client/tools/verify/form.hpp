// Whether a form brings a key of its own. A browser sends none, so the header that we add can hide a double click.
#pragma once

#include "message.hpp"

namespace verify {

enum class FormKey {
    not_needed,          ///< the request is not a form, or has its key
    missing_in_browser,  ///< only the hidden field could protect it
    missing_in_client,   ///< it looks like the call of an API, whose client can send the header
};

/// Whether the body is a form with a value in the field idempotency_key.
[[nodiscard]] bool has_key_field(const Request& request);

/// @param is_header_ours whether we have added the header of the key
[[nodiscard]] FormKey form_key_of(const Request& request, const Response& response, bool is_header_ours);

}  // namespace verify
