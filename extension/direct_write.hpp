// Completes the row of a key without SQL, through the routine that applies changes in logical replication. That saves a sixth of the instructions of a
// request. It works only for a table as the migration makes it. For every other table, key_table runs the statement.
// Used by key_table, inside pg::call.
#pragma once

#include "key_row.hpp"

namespace idempotency::direct_write {

/// The UPDATE that completes a key in progress.
/// @return whether it was made; if not, this takes the statement
[[nodiscard]] bool complete(const StartedRow& started, const Uuid& principal_id, const Uuid& key,
                            const Response& response);

}  // namespace idempotency::direct_write
