// Says how to install pg_idempotency in a database. Several messages of ProgramError end with this advice.
#pragma once

#include <string_view>

#include "idempotency/error.hpp"

namespace idempotency {

/// The end of each message about functions that are missing or too old.
inline constexpr std::string_view how_to_install =
    R"(Run "migrations/migrate up DATABASE", or "migrations/migrate portable DATABASE" for the SQL-only installation.)";

}  // namespace idempotency
