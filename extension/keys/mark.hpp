// What the option mark_first of idempotency_open needs, which claims and marks a key in one transaction.
#pragma once

#include "keys/key_table.hpp"

namespace idempotency {

/// Lets this transaction's COMMIT wait for the disk, even if synchronous_commit is off. The handler may charge a card
/// after any mark, since a library that has seen a mark commit sends no second one for mark_effect().
void make_mark_durable();

/// Takes back the mark that an earlier call of idempotency_open has committed for the same attempt. The reply to that
/// call was lost, so no handler has run, and the attempt can claim the key again.
void unmark_lost_claim(const char* schema, const Uuid& principal_id, const Uuid& key, const Uuid& attempt);

}  // namespace idempotency
