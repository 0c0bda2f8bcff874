// The claim of own commits need not wait for the disk. The commit of its mark or of its response flushes the claim
// too, and if a crash loses the claim before that, the mark fails. Any other write has to be as durable as the user
// has asked, and it can still follow the claim, so the decision is made at COMMIT.
#pragma once

#include "pg/server.hpp"

namespace idempotency::async_claim {

/// Starts to listen to the server's transaction events. Called by _PG_init.
void watch_transactions();

/// Says that all which this transaction has written so far is the claim of an attempt. Called by open.
/// The claim still waits if a user's trigger on the table of keys may have written too.
/// @param partition the table or partition that has the row. If it is invalid, the claim waits.
void note(const char* schema, Oid partition);

}  // namespace idempotency::async_claim
