// The check of deferred constraints where a handler would have committed.
#pragma once

namespace idempotency::deferred {

/// Call it once, when the library is loaded.
void watch_transactions();

}  // namespace idempotency::deferred
