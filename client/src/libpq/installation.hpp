// The version of the functions in the database.
// Asked by keyed_request.cpp.
#pragma once

#include "idempotency/transaction.hpp"

namespace idempotency {

/// Whether the database can store headers, redirects and bodies that are not JSON, which version 1.0 cannot. The
/// connection remembers a yes, and does not ask again.
/// @throws Error
[[nodiscard]] bool stores_headers(Transaction& transaction);

/// @throws ProgramError that says how to update, unless stores_headers()
void require_stored_headers(Transaction& transaction);

}  // namespace idempotency
