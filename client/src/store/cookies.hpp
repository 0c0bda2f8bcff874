// Which cookies of a response are stored, so that its replay has them too.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/http.hpp"
#include "idempotency/operation.hpp"

namespace idempotency::store {

/// Whether Operation::replay_cookies lists the cookie in this value of Set-Cookie.
[[nodiscard]] bool is_replayed(const Operation& operation, std::string_view cookie);

/// The lines of Set-Cookie that a retry gets, as text.
[[nodiscard]] std::vector<std::string> replayed_cookies(const Operation& operation, const http::Response& response);

/// The name of the first cookie that the response sets, and that its replay does not.
[[nodiscard]] std::optional<std::string> dropped_cookie(const Operation& operation, const http::Response& response);

}  // namespace idempotency::store
