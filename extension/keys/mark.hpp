// The option mark_first of idempotency_open, which claims and marks a key in one transaction, before the handler runs.
#pragma once

#include "keys/key_table.hpp"

namespace idempotency {

/// Takes back the mark that an earlier call of idempotency_open has committed for the same attempt. The reply to that
/// call was lost, so no handler has run, and the attempt can claim the key again.
void unmark_lost_claim(const char* schema, const Uuid& principal_id, const Uuid& key, const Uuid& attempt);

}  // namespace idempotency
