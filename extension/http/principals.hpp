// Reads and writes the table of principals, which is the table that the foreign key of idempotency_keys refers to.
#pragma once

#include "idempotency/core/uuid.hpp"

namespace idempotency {

/// Whether the foreign keys on principal_id accept this principal. True if the column has no foreign key.
/// @param schema the schema of the table idempotency_keys, which has to exist
[[nodiscard]] bool has_principal(const char* schema, const Uuid& principal_id);

/// Inserts a principal. If the caller may insert only keys, and the table of principals is our own, the INSERT runs
/// with the privileges of the table's owner.
/// @return false if the principal cannot be inserted; a warning says why
[[nodiscard]] bool add_principal(const char* schema, const Uuid& principal_id);

}  // namespace idempotency
