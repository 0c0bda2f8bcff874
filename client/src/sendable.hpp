// Checks of responses before they are committed: afterwards an HTTP server can no longer refuse them.
// Called by the exchange.
#pragma once

#include "idempotency/http.hpp"

namespace idempotency {

/// A token (RFC 9110 section 5.6.2).
[[nodiscard]] bool is_header_name(std::string_view name);

/// A 301, 302 or 303 with a Location: the client goes on with a GET, as after a success.
[[nodiscard]] bool is_redirect(const http::Response& response);

/// Whether it has more headers than the Content-Type of plain JSON or of a problem.
[[nodiscard]] bool has_own_headers(const http::Response& response);

/// @throws ProgramError if the status or a header cannot be sent
void require_sendable(const http::Response& response);

/// Whether PostgreSQL takes it as text: UTF-8 without a NUL.
[[nodiscard]] bool is_text(std::string_view bytes);

/// @throws ProgramError if the body is not text, or if it has to be JSON and is not
void require_text(const http::Response& response);

/// Removes the body of a 204, 205 or 304, which cannot have one.
void drop_forbidden_body(http::Response& response) noexcept;

}  // namespace idempotency
