// Whether an operation has had an effect since its key was started.
// Called by ending and close.
#include "http/effect.hpp"

#include <algorithm>
#include <span>

#include "citus.hpp"

namespace idempotency::effect {
namespace {

/// The server counts the commands that write or lock rows, also those of functions and triggers.
bool has_run_command(const StartedRow& started) {
    const CommandId next_command = pg::call([] {
        CommandCounterIncrement();  // the calling statement may be the one that writes
        return GetCurrentCommandId(false);
    });
    return next_command != started.next_command;
}

/// The server shows pending notifications in one place only: it refuses to prepare such a transaction. That check
/// changes nothing.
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
    if (!has_sql_of("1.3")) {
        return true;
    }
    const Oid keys = pg::call([&] { return lock_keys(schema); });
    return statement.execute(schema, {{REGCLASSOID, ObjectIdGetDatum(keys)}}, pg::Sees::now) > 0;
}

/// A write on a worker of Citus that the server may not have counted as a command.
/// One from before the key was started counts too.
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

// The server lists the subtransactions that have written, and takes one off when it is rolled back.
// The list ends after 64.
bool is_in_savepoint(const StartedRow& started) {
    if (citus::is_installed() && citus::has_written_in_savepoint(started.next_command)) {
        return true;
    }
    const std::span<const TransactionId> written(MyProc->subxids.xids, MyProc->subxidStatus.count);
    return TransactionIdIsValid(started.xid) &&
           std::ranges::any_of(written, [&](TransactionId xid) { return TransactionIdFollows(xid, started.xid); });
}

// The first row that a savepoint changes gives it a transaction id. With Citus that row can be on another server.
bool has_changed_nothing(const StartedRow& started) {
    return OidIsValid(started.table) && !TransactionIdIsValid(GetCurrentTransactionIdIfAny()) &&
           !is_in_savepoint(started) && !has_notified() && !citus::is_installed();
}

}  // namespace idempotency::effect
