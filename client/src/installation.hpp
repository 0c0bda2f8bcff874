// The version of the functions in the database.
// Asked by keyed_request.cpp and by the stage.
#pragma once

#include <string_view>

#include "idempotency/transaction.hpp"

namespace idempotency {

/// The end of each message about functions that are missing or too old.
inline constexpr std::string_view how_to_install =
    "Run \"migrations/migrate up DATABASE\", or \"migrations/migrate portable DATABASE\" for the SQL-only installation.";

/// Whether the database can store headers, redirects and bodies that are not JSON. Version 1.0 cannot. After a yes, the connection does not
/// ask again.
/// @throws Error
[[nodiscard]] bool stores_headers(Transaction& transaction);

/// @throws ProgramError that says how to update, unless stores_headers()
void require_stored_headers(Transaction& transaction);

}  // namespace idempotency
