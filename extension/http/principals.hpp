// The table of principals. It is the one that the foreign key of idempotency_keys refers to.
// Used by request and open.
#pragma once

#include "core/uuid.hpp"

namespace idempotency {

/// Whether the foreign keys on principal_id accept this principal. Without one, they accept everybody.
/// @param schema of the table idempotency_keys, which has to exist
[[nodiscard]] bool has_principal(const char* schema, const Uuid& principal_id);

/// Inserts a principal. For the role idempotency_app and our own table, it does so with the privileges of that
/// table's owner.
/// @return false if that is not possible; a warning says why
[[nodiscard]] bool add_principal(const char* schema, const Uuid& principal_id);

}  // namespace idempotency
