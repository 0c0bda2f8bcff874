// Finds out whether a handler has written or notified since its key was claimed.
#include "http/effect.hpp"

#include <algorithm>
#include <span>

#include "keys/citus.hpp"

namespace idempotency::effect {
namespace {

/// Whether a command has written or locked rows since the claim. PostgreSQL's command counter counts such commands,
/// including those in functions and triggers.
bool has_run_command(const StartedRow& started) {
    const CommandId next_command = pg::call([] {
        // The statement that calls us may itself have written. PostgreSQL's command counter includes that write only
        // after CommandCounterIncrement().
        CommandCounterIncrement();
        return GetCurrentCommandId(false);
    });
    return next_command != started.next_command;
}

/// Whether this transaction has a pending NOTIFY. PostgreSQL has no function that tells, but AtPrepare_Notify() raises
/// an error in that case, because such a transaction cannot be prepared. The call has no side effects.
bool has_notified() {
    try {
        pg::call([] { AtPrepare_Notify(); });
        return false;
    } catch (const pg::ServerError& error) {
        if (error.sqlstate() != ERRCODE_FEATURE_NOT_SUPPORTED) {
            throw;
        }
        return true;
    }
}

bool may_have_written(const char* schema) {
    static pg::Statement statement("SELECT WHERE %s.idempotency_may_have_written($1)");
    const pg::Spi spi;
    const Oid keys = pg::call([&] { return lock_keys(schema); });
    return statement.execute(schema, {{REGCLASSOID, ObjectIdGetDatum(keys)}}, pg::Sees::now) > 0;
}

/// Whether this transaction may have written on a worker of Citus, which the local command counter can miss. The result
/// is also true for a write from before the claim.
bool may_be_on_worker(const char* schema) {
    if (!citus::is_installed()) {
        return false;
    }
    const Oid keys = pg::call([&] { return keys_of(schema); });
    const auto is_effect = [&](Oid table) { return table != keys && citus::manages(table); };
    return citus::may_have_delegated() || std::ranges::any_of(citus::written_tables(), is_effect);
}

}  // namespace

bool was_attempted(const StartedRow& started, const char* schema) {
    return has_run_command(started) || has_notified() || may_be_on_worker(schema);
}

bool may_remain(const StartedRow& started, const char* schema) {
    return has_notified() || (has_run_command(started) && may_have_written(schema)) || may_be_on_worker(schema);
}

// MyProc lists the subtransactions that have written, and PostgreSQL removes an entry when it is rolled back. So we
// look for an entry that is newer than the claim. The list holds only 64 entries, so we can miss a later one.
bool is_in_savepoint(const StartedRow& started) {
    if (citus::is_installed() && citus::has_written_in_savepoint(started.next_command)) {
        return true;
    }
    const std::span<const TransactionId> written(MyProc->subxids.xids, MyProc->subxidStatus.count);
    const auto is_newer = [&](TransactionId xid) { return TransactionIdFollowsOrEquals(xid, started.next_xid); };
    return TransactionIdIsValid(started.next_xid) && std::ranges::any_of(written, is_newer);
}

// A savepoint gets a transaction id when it first changes a row, so a savepoint without an id has changed nothing. With
// Citus we always return false, because a change on a worker assigns no local id.
bool has_changed_nothing(const StartedRow& started) {
    return OidIsValid(started.table) && !TransactionIdIsValid(GetCurrentTransactionIdIfAny()) &&
           !is_in_savepoint(started) && !has_notified() && !citus::is_installed();
}

}  // namespace idempotency::effect
