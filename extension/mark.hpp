// The mark of an attempt that claims and marks its key in one transaction.
// Used by open.
#pragma once

#include "key_table.hpp"

namespace idempotency {

/// Marks a key that this transaction has claimed.
void mark_claimed_key(const char* schema, const Uuid& principal_id, const Uuid& key, const Uuid& attempt);

/// Takes back the mark of an earlier idempotency_open of the same attempt. Its reply was lost, so no handler has run,
/// and the attempt can claim the key again.
void unmark_lost_claim(const char* schema, const Uuid& principal_id, const Uuid& key, const Uuid& attempt);

}  // namespace idempotency
