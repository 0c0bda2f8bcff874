// The result of idempotency_open and idempotency_close, and the claim that the library passes from open to close.
// docs/protocol.md describes both functions.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "http/http_response.hpp"
#include "json/json_argument.hpp"
#include "keys/begin.hpp"

namespace idempotency::protocol {

/// What the library has to do next. `name` becomes the column `next` of the result, such as "run" or "send".
struct Next {
    std::string_view name;
    std::optional<int> status = {};
    std::optional<std::string> headers = {};  ///< a JSON object
    std::optional<Datum> body = {};           ///< bytea
    std::optional<std::string> claim = {};    ///< a JSON object
};

[[nodiscard]] Datum row_of(const Next& next);

/// Makes a result that carries an HTTP response.
/// @param name the value of the column `next`, such as "send"
[[nodiscard]] Next with_response(std::string_view name, const HttpResponse& response);

/// Reads the claim that idempotency_open has returned.
/// @param argument the name of the SQL argument, for error messages
[[nodiscard]] Members claim_argument(const pg::Arguments& arguments, int index, const char* argument);

/// Builds the Request that claim() takes, for an HTTP request or for one of its steps.
/// @param members a JSON argument with action, fingerprint and optionally ttl and "at"
/// @param key the key of the HTTP request, even for a step
[[nodiscard]] Request request_of(const Members& members, const Uuid& principal_id, const Uuid& key);

/// Decodes a fingerprint from 64 hexadecimal digits to bytea.
/// @param name the member that the digits come from, for the error message
[[nodiscard]] Datum fingerprint_of(const Members& members, std::string_view name, std::string_view digits);

/// Reads a string member as a timestamptz.
[[nodiscard]] std::optional<TimestampTz> time_member(const Members& members, std::string_view name);

}  // namespace idempotency::protocol
