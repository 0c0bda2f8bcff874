// Finds out whether the application has added anything to our tables. Such an addition can run the application's
// code within our statements, and that code may need the caller's search path.
#pragma once

#include "pg/server.hpp"

namespace idempotency {

/// Whether idempotency_keys, or a table that it references, has more than our installation gave it. Partitions and the
/// triggers of Citus count as additions too. The session keeps the answer until one of the tables changes.
/// @param keys the table idempotency_keys, which the caller has locked
/// @throws pg::ServerError
[[nodiscard]] bool has_additions(Oid keys);

}  // namespace idempotency
