// The end of an HTTP request: whether the response of its handler is stored, and in which form.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "http/http_response.hpp"

namespace idempotency {

/// The response of a handler, as the client library passes it.
struct HandlerResponse {
    int status = 0;
    /// Nothing if the caller passes no headers, as idempotency_end_request does. The body then has to be JSON, and the
    /// response gets only the headers that we add.
    std::optional<Headers> headers;
    std::optional<Datum> body;  ///< text, or bytea if is_binary; never empty
    bool is_binary = false;
    std::int64_t unsealed_size = 0;  ///< of the body that a library has sealed, and perhaps compressed
    bool is_redirect = false;        ///< whether the response is a 301, 302 or 303 with a Location
    bool is_secret = false;
    bool has_effect = false;         ///< whether the handler had an effect outside of this transaction, such as a step
    bool is_final_anyway = false;    ///< set if idempotency_end_attempt says to store the response, whatever its status
    bool is_declared_final = false;  ///< whether the operation lists this status among its final errors
    /// Set for a success that follows a temporary error and has no effect. GraphQL reports errors in that way.
    bool reports_failure = false;
    std::optional<Uuid> resource_id;
    std::string_view location;   ///< the template for the Location of a 201, such as /orders/{resource_id}
    std::optional<Datum> claim;  ///< jsonb, if the response comes from idempotency_close

    /// The size in bytes that counts for idempotency.response_limit.
    [[nodiscard]] std::int64_t size() const;
    /// Whether the response is a success, a 2xx or a redirect, so that the handler's writes commit.
    [[nodiscard]] bool succeeds() const;
    [[nodiscard]] bool is_page() const;
    /// Whether the handler passes on a 409 request_in_progress that it got from another service. The other service has
    /// no final response yet, so our request has none either.
    [[nodiscard]] bool passes_on_request_in_progress() const;
    /// Whether the status and the headers allow this response to be stored. If not, the key stays free for a retry.
    [[nodiscard]] bool may_be_final() const;
};

/// Whether the response is a 301, 302 or 303 with a Location. We treat such a redirect as a success, because it is how
/// a browser is sent on to the next page after a form has succeeded.
[[nodiscard]] bool is_redirect(int status, const Headers& headers);

/// Whether to commit the request's transaction, and the headers and body to send afterwards.
struct End {
    /// Whether the caller should commit. True does not imply that the response was stored: the request may have no key,
    /// or end_request() may have deleted the key's row, and that deletion has to commit.
    bool commits = false;
    std::string headers = "{}";
    std::optional<Datum> new_body;  ///< text to send in place of the handler's body, so that it matches a replay
};

/// Ends a request whose key this transaction has claimed. A final response is stored. The key's row is deleted
/// instead after a success that reports a failure, and after an HTML page or a redirect that surely had no effect. If
/// the response is not final, the key stays in progress, and the caller has to roll back. End::commits is also
/// false if the row lacks the mark of StartedRow::marked_by.
/// @param function the OID of any function of the extension
[[nodiscard]] End end_request(Oid function, const Uuid& principal_id, const Uuid& key, const HandlerResponse& given);

/// Ends a request without a key. Its response gets our headers, and nothing is stored.
[[nodiscard]] End end_without_key(const HandlerResponse& given);

}  // namespace idempotency
