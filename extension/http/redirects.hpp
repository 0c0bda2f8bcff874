// The key of a request that has followed a stored 307 or 308. sql/requests/redirects.sql has the rules.
#pragma once

#include <optional>

#include "keys/key_table.hpp"

namespace idempotency::redirects {

/// For a request whose key belongs to another fingerprint: the key that it should claim instead.
/// @return nothing if the request has not followed a redirect, and so reuses the key
[[nodiscard]] std::optional<Uuid> follow(const char* schema, const Request& request);

/// Keeps the redirects for as long as the key that follow() has returned. Call it after that key was claimed.
void keep(const char* schema, const Request& request);

}  // namespace idempotency::redirects
