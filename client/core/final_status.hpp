// Which HTTP statuses are final: they are stored, and every retry gets them.
#pragma once

#include <algorithm>
#include <array>

namespace idempotency {

/// Success: the effect and the response commit together.
[[nodiscard]] constexpr bool is_success(int status) noexcept { return status >= 200 && status <= 299; }

/// Final errors: stored after the effect was rolled back.
inline constexpr std::array final_error_statuses{400, 403, 404, 409, 410, 412, 413, 415, 422};

/// Whether an error is final: one of final_error_statuses.
[[nodiscard]] constexpr bool is_final_error(int status) noexcept {
    return std::ranges::find(final_error_statuses, status) != final_error_statuses.end();
}

/// Whether an operation can declare this status final too. The others say that the same request can succeed later.
[[nodiscard]] constexpr bool can_be_declared_final(int status) noexcept {
    return status >= 400 && status <= 499 && status != 401 && status != 428 && status != 429;
}

/// Whether the response is stored: a success or a final error.
[[nodiscard]] constexpr bool is_final(int status) noexcept { return is_success(status) || is_final_error(status); }

}  // namespace idempotency
