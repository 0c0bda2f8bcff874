// A handler can send "ROLLBACK; INSERT ..." as one query message, which no library can interrupt. The INSERT would
// commit without the request's key, and a retry would repeat it. So we refuse to commit a write in any transaction that
// begins in the rest of that message.
#pragma once

namespace idempotency::write_after_rollback {

/// Starts to listen to PostgreSQL's transaction events. Called by _PG_init.
void watch_transactions();

/// Records whether a handler runs in this transaction from now on. idempotency_open and idempotency_close call this
/// function. Their call shows that the library is sending the statements again, so it also lifts the ban on writes.
void expect_handler(bool runs) noexcept;

}  // namespace idempotency::write_after_rollback
