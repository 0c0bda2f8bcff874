// The result of idempotency_open and idempotency_close, and the claim that goes from one to the other.
// docs/protocol.md describes both functions.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "begin.hpp"
#include "http/http_response.hpp"
#include "http/json_argument.hpp"

namespace idempotency::protocol {

/// The next step of the library.
struct Next {
    std::string_view name;
    std::optional<int> status = {};
    std::optional<std::string> headers = {};  ///< a JSON object
    std::optional<Datum> body = {};           ///< bytea
    std::optional<std::string> claim = {};    ///< a JSON object
};

[[nodiscard]] Datum row_of(const Next& next);

/// @param name of the next step
[[nodiscard]] Next with_response(std::string_view name, const HttpResponse& response);

/// Sets app.principal for this transaction. Policies of row-level security can use it.
void set_app_principal(const Uuid& principal_id);

/// @param member that needs the functions of version 1.4
/// @throws pg::ServerError 22023 if the library is newer than the SQL objects of this database
void require_new_functions(std::string_view member);

/// Reads the claim that idempotency_open has returned.
/// @param argument its name in errors
[[nodiscard]] Members claim_argument(const pg::Arguments& arguments, int index, const char* argument);

/// The request for the key of an HTTP request, or of one of its steps.
/// @param members with action, fingerprint and perhaps ttl
/// @param key of the HTTP request
[[nodiscard]] Request request_of(const Members& members, const Uuid& principal_id, const Uuid& key);

/// @param name of the member, in errors
/// @return bytea
[[nodiscard]] Datum fingerprint_of(const Members& members, std::string_view name, std::string_view digits);

}  // namespace idempotency::protocol
