// Turns synchronous_commit off for a transaction that has written only the claim of an attempt with own commits, so
// that its COMMIT does not wait for the disk. async_claim.hpp says why that is safe.
#include "http/async_claim.hpp"

#include <algorithm>

#include "keys/citus.hpp"
#include "keys/key_table.hpp"
#include "pg/boundary.hpp"
#include "pg/local_settings.hpp"

namespace idempotency::async_claim {
namespace {

XLogRecPtr end_of_claim = InvalidXLogRecPtr;

/// Whether a table has a trigger besides the internal ones of its foreign keys. The caller must have locked the table.
/// May raise a server error.
bool has_trigger_of_user(Oid table_id) {
    Relation table = table_open(table_id, NoLock);
    const TriggerDesc* const triggers = table->trigdesc;
    const bool found =
        triggers != nullptr && std::any_of(triggers->triggers, triggers->triggers + triggers->numtriggers,
                                           [](const Trigger& one) { return !one.tgisinternal; });
    table_close(table, NoLock);
    return found;
}

void commit_asynchronously() { pg::set_local("synchronous_commit", "off"); }

/// Just before COMMIT, turns synchronous_commit off if the claim is still the transaction's last WAL record. Deferred
/// triggers and held cursors run before XACT_EVENT_PRE_COMMIT, so the comparison sees their writes too.
void on_transaction_event(XactEvent event, void* /*argument*/) {
    const bool wrote_only_claim = end_of_claim != InvalidXLogRecPtr && end_of_claim == XactLastRecEnd;
    end_of_claim = InvalidXLogRecPtr;
    if (event == XACT_EVENT_PRE_COMMIT && wrote_only_claim) {
        pg::guarded(commit_asynchronously);
    }
}

}  // namespace

void watch_transactions() { RegisterXactCallback(on_transaction_event, nullptr); }

void note(const char* schema, Oid partition) {
    // With Citus the commit always waits for the disk, because it may also commit a write on a worker. Such a write
    // leaves no local WAL, so on_transaction_event() would think that the transaction has written only the claim.
    if (citus::is_installed() || !OidIsValid(partition)) {
        return;
    }
    if (!pg::call([&] { return has_trigger_of_user(keys_of(schema)) || has_trigger_of_user(partition); })) {
        end_of_claim = XactLastRecEnd;
    }
}

}  // namespace idempotency::async_claim
