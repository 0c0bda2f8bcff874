// Turns synchronous_commit off for a transaction that has added no WAL since its claim.
// Called by open, and by the server's callbacks.
#include "http/lone_claim.hpp"

#include "citus.hpp"
#include "pg/boundary.hpp"

namespace idempotency::lone_claim {
namespace {

XLogRecPtr end_of_claim = InvalidXLogRecPtr;

void skip_the_wait() {
    // With Citus, a write on a worker leaves no WAL here, and this commit decides whether that write commits.
    if (citus::is_installed()) {
        return;
    }
    pg::call([] {
        (void)set_config_option("synchronous_commit", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0,
                                false);
    });
}

/// Deferred triggers and held cursors have run before XACT_EVENT_PRE_COMMIT, so their writes count.
void on_transaction_event(XactEvent event, void* /*argument*/) {
    const bool is_alone = end_of_claim != InvalidXLogRecPtr && end_of_claim == XactLastRecEnd;
    end_of_claim = InvalidXLogRecPtr;
    if (event == XACT_EVENT_PRE_COMMIT && is_alone) {
        pg::guarded(skip_the_wait);
    }
}

}  // namespace

void watch_transactions() { RegisterXactCallback(on_transaction_event, nullptr); }

void note() noexcept { end_of_claim = XactLastRecEnd; }

}  // namespace idempotency::lone_claim
