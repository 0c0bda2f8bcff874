// Reads values in PostgreSQL's binary format.
#pragma once

#include <array>
#include <optional>
#include <string_view>

namespace idempotency::store {

/// Splits a composite value of five columns into those columns.
[[nodiscard]] std::array<std::optional<std::string_view>, 5> columns_of(std::string_view record);

[[nodiscard]] int integer_in(std::string_view bytes);

}  // namespace idempotency::store
