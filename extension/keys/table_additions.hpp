// Finds out whether the application has added anything to our tables. Such an addition can run the application's
// code within our statements, and that code may need the caller's search path.
#pragma once

#include <optional>

#include "keys/shortcut/standard_tables.hpp"

namespace idempotency {

/// Whether idempotency_keys, or a table that it references, has more than our installation gave it. Partitions and the
/// triggers of Citus count as additions too. The session keeps the answer until one of the tables changes.
/// @param keys the table idempotency_keys, which the caller has locked
/// @throws pg::ServerError
[[nodiscard]] bool has_additions(Oid keys);

/// The tables, if idempotency_keys has no additions and lacks nothing.
/// @param keys must be locked
/// @throws pg::ServerError
[[nodiscard]] std::optional<shortcut::StandardTables> standard_tables(Oid keys);

/// Whether the last answer of those functions may be out of date. PostgreSQL tells us of a change when we take a lock.
[[nodiscard]] bool tables_have_changed() noexcept;

}  // namespace idempotency
