// Finds out whether a handler has had an effect since its key was claimed. An effect is a write or a NOTIFY.
// An HTML page or a redirect spends its key only after an effect.
#pragma once

#include "keys/key_table.hpp"

namespace idempotency::effect {

/// Whether the handler has sent a notification, or has run a command that writes or locks rows. Such a command counts
/// even if it was rolled back.
/// @param schema the schema of the extension
[[nodiscard]] bool was_attempted(const StartedRow& started, const char* schema);

/// Whether a notification or a write of the handler may still commit. Returns true if in doubt.
/// This function reads pg_locks, so it is slower than was_attempted().
[[nodiscard]] bool may_remain(const StartedRow& started, const char* schema);

/// Whether a savepoint has written or locked rows since the key was claimed, and was not rolled back.
/// Returns false if in doubt.
[[nodiscard]] bool is_in_savepoint(const StartedRow& started);

/// Whether it is certain that the handler's savepoint has changed no row, as after an UPDATE that matched none.
[[nodiscard]] bool has_changed_nothing(const StartedRow& started);

}  // namespace idempotency::effect
