// Lets the claim of an attempt with own commits commit without waiting for the disk. That is safe because the commit of
// the mark or of the response flushes the claim too, and if a crash loses the claim before then, the mark fails. Any
// other write has to be as durable as the user has asked. Such a write can follow the claim in the same transaction, so
// we decide only at COMMIT whether to wait.
#pragma once

#include "pg/server.hpp"

namespace idempotency::async_claim {

/// Starts to listen to PostgreSQL's transaction events.
void watch_transactions();

/// Records that this transaction has written nothing but the claim of an attempt so far.
/// The commit still waits for the disk if idempotency_keys has a user's trigger, which may have written too.
/// @param partition the table or partition that has the key's row. With InvalidOid, the commit waits for the disk.
void note(const char* schema, Oid partition);

}  // namespace idempotency::async_claim
