// Checks a response before it is committed, because afterwards it is too late to learn that it cannot be sent.
#pragma once

#include "idempotency/http.hpp"

namespace idempotency {

/// Whether the name is a token (RFC 9110 section 5.6.2), as the name of a header has to be.
[[nodiscard]] bool is_header_name(std::string_view name);

/// Whether the response is a 301, 302 or 303 with a Location, after which the client goes on with a GET.
[[nodiscard]] bool is_redirect(const http::Response& response);

/// Whether the response has any header besides the default Content-Type, which is application/json for a success and
/// application/problem+json otherwise.
[[nodiscard]] bool has_own_headers(const http::Response& response);

/// @throws ProgramError if the status or a header cannot be sent
void require_sendable(const http::Response& response);

/// Whether PostgreSQL accepts the bytes as text, which means UTF-8 without a NUL.
[[nodiscard]] bool is_text(std::string_view bytes);

/// @throws ProgramError if the body is not text, or if it has to be JSON and is not
void require_text(const http::Response& response);

/// Removes the body of a 204, 205 or 304, which cannot have one.
void drop_forbidden_body(http::Response& response) noexcept;

}  // namespace idempotency
