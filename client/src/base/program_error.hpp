// Says how to install pg_idempotency in a database. Several messages of ProgramError end with this advice.
#pragma once

#include <string_view>

#include "idempotency/error.hpp"

namespace idempotency {

/// The end of each message about functions or tables that are missing.
inline constexpr std::string_view how_to_install =
    R"(To install, run "migrations/migrate up DATABASE --schema idempotency". To update, run )"
    R"("migrations/migrate up DATABASE". Without the extension, see docs/install.md#managed-server.)";

}  // namespace idempotency
