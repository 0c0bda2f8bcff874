// The keys that this transaction started. A transaction that leaves one of them in progress does not commit.
// The server reports savepoints, COMMIT and ROLLBACK to it.
#pragma once

#include "keys/key_table.hpp"

namespace idempotency::started_keys {

/// Starts to listen to the server's transaction events. Called by _PG_init.
void watch_transactions();

/// begin returned started for this key, in the current (sub)transaction.
void add(const Uuid& principal_id, const Uuid& key, const StartedRow& row);

/// The row of a key that this transaction started and has not completed, or null. Valid until the next call.
[[nodiscard]] const StartedRow* in_progress(const Uuid& principal_id, const Uuid& key);

/// The key was completed in the current (sub)transaction. Rolling that one back makes the key in progress again.
void complete(const Uuid& principal_id, const Uuid& key);

}  // namespace idempotency::started_keys
