// A handler can send "ROLLBACK; INSERT ..." as one query message, which no library can interrupt. The INSERT would
// commit without the request's key, and a retry would repeat it. So we refuse to commit a write in any transaction that
// begins in the rest of that message.
#pragma once

namespace idempotency::write_after_rollback {

/// Starts to listen to PostgreSQL's transaction events. Called by _PG_init.
void watch_transactions();

/// Records whether a handler runs in this transaction from now on. It also allows writes to commit again, if we were
/// refusing them after a handler's ROLLBACK. That is safe because the callers are idempotency_open and
/// idempotency_close, which only the library calls, so the handler's SQL has ended.
void expect_handler(bool runs) noexcept;

}  // namespace idempotency::write_after_rollback
