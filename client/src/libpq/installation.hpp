// Checks whether our SQL functions in the database are new enough to store headers.
#pragma once

#include "idempotency/transaction.hpp"

namespace idempotency {

/// Whether the database can store headers, redirects and bodies that are not JSON, which version 1.0 cannot. The
/// connection remembers a yes, and does not ask again.
/// @throws Error
[[nodiscard]] bool stores_headers(Transaction& transaction);

/// Checks that stores_headers() is true.
/// @throws ProgramError otherwise, with a message that says how to update pg_idempotency in the database
void require_stored_headers(Transaction& transaction);

}  // namespace idempotency
