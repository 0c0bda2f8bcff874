// A handler can send "ROLLBACK; INSERT ..." as one message, which no library can interrupt. That write would commit
// without its key, and a retry would repeat it. So a transaction that begins in the rest of that message cannot
// commit a write.
#pragma once

namespace idempotency::write_after_rollback {

/// Starts to listen to the server's transaction events. Called by _PG_init.
void watch_transactions();

/// Whether a handler runs in this transaction from now on. Called by open and close, which also shows that the library
/// has the control.
void expect_handler(bool runs) noexcept;

}  // namespace idempotency::write_after_rollback
