// Checks deferred constraints at the point where a handler commits. Its COMMIT only releases a savepoint, so PostgreSQL
// does not check them there.
#pragma once

namespace idempotency::deferred {

/// Starts to listen to PostgreSQL's transaction events and to changes of constraints.
void watch_transactions();

}  // namespace idempotency::deferred
