// The end of an HTTP request: whether the response of its handler is stored, and in which form.
// Used by request and close.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "http/http_response.hpp"

namespace idempotency {

/// The response of a handler, as the client library gives it.
struct HandlerResponse {
    int status = 0;
    std::optional<Headers> headers;  ///< nothing if the body has to be JSON, and has only our headers
    std::optional<Datum> body;       ///< text, or bytea if it is binary; never empty
    bool is_binary = false;
    bool is_redirect = false;  ///< see is_redirect()
    bool is_secret = false;
    bool has_effect = false;       ///< outside of this transaction
    bool is_final_anyway = false;  ///< whatever its status is, because its handler has committed a write
    std::optional<Uuid> resource_id;
    std::string_view location;   ///< of a 201, with {resource_id}
    std::optional<Datum> claim;  ///< jsonb, if the response comes from idempotency_close

    /// Whether its effect commits.
    [[nodiscard]] bool succeeds() const;
    [[nodiscard]] bool is_page() const;
    /// Whether it is the problem of another service, whose request is still running.
    /// This one has no final response yet either.
    [[nodiscard]] bool passes_on_request_in_progress() const;
    /// False if it leaves the key free, whatever its body says.
    [[nodiscard]] bool may_be_final() const;
};

/// Whether the browser goes on to another page, as after a success.
[[nodiscard]] bool is_redirect(int status, const Headers& headers);

/// The response to send after the end of the transaction.
struct End {
    bool commits = false;  ///< also if nothing is stored: without a key, or if the key was given back
    std::string headers = "{}";
    std::optional<Datum> new_body;  ///< text, if a retry gets other bytes than those of the handler
};

/// Completes the key with the response, or gives it back, or leaves it in progress if the response is not final.
/// @param function the OID of any function of the extension
[[nodiscard]] End end_request(Oid function, const Uuid& principal_id, const Uuid& key, const HandlerResponse& given);

/// Ends a request without a key. Its response gets our headers, and nothing is stored.
[[nodiscard]] End end_without_key(const HandlerResponse& given);

}  // namespace idempotency
