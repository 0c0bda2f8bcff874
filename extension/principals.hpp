// The table of principals. It is the one that the foreign key of idempotency_keys refers to.
// Used by request.
#pragma once

#include "core/uuid.hpp"

namespace idempotency {

/// Whether the foreign keys on principal_id accept this principal. Without one, they accept everybody.
/// @param schema of the table idempotency_keys, which has to exist
[[nodiscard]] bool has_principal(const char* schema, const Uuid& principal_id);

}  // namespace idempotency
