// The errors after which a new attempt can succeed at once.
#pragma once

#include <string_view>

namespace idempotency {

/// Whether the SQLSTATE is a conflict with another transaction: a serialization failure, a deadlock or a busy lock.
[[nodiscard]] constexpr bool is_conflict(std::string_view sqlstate) noexcept {
    return sqlstate == "40001" || sqlstate == "40P01" || sqlstate == "55P03";
}

}  // namespace idempotency
