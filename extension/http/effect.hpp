// Whether an operation has had an effect since its key was started.
// A page or a redirect without one leaves the key free.
// Used by ending and close.
#pragma once

#include "key_table.hpp"

namespace idempotency::effect {

/// Whether the operation has sent a notification, or has run a command that writes or locks rows. It counts even if it
/// was rolled back.
/// @param schema of the extension
[[nodiscard]] bool was_attempted(const StartedRow& started, const char* schema);

/// Whether a notification or a write of the operation may still commit. In doubt it is true.
/// This reads pg_locks, which takes longer.
[[nodiscard]] bool may_remain(const StartedRow& started, const char* schema);

/// Whether a savepoint has written or locked rows since the key was started, and was not rolled back.
/// In doubt it is false.
[[nodiscard]] bool is_in_savepoint(const StartedRow& started);

/// Whether the savepoint of the operation has surely changed no row, even if it has run an UPDATE.
[[nodiscard]] bool has_changed_nothing(const StartedRow& started);

}  // namespace idempotency::effect
