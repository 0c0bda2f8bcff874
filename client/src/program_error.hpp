// The advice on installing that ends several messages of ProgramError.
#pragma once

#include <string_view>

#include "idempotency/error.hpp"

namespace idempotency {

/// The end of each message about functions that are missing or too old.
inline constexpr std::string_view how_to_install =
    R"(Run "migrations/migrate up DATABASE", or "migrations/migrate portable DATABASE" for the SQL-only installation.)";

}  // namespace idempotency
