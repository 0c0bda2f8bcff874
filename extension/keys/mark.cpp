// idempotency_mark: records in the row of a key that a handler with own commits has written.
// sql/requests/own_commits.sql describes the row.
#include "keys/mark.hpp"

#include "keys/citus.hpp"
#include "keys/key_statement.hpp"
#include "keys/shortcut/shortcut.hpp"
#include "pg/as_owner.hpp"
#include "pg/local_settings.hpp"
#include "settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

/// Whether this transaction has written anything, locally or on a worker of Citus. Returns true if in doubt.
bool has_written() {
    return TransactionIdIsValid(GetTopTransactionIdIfAny()) ||
           (citus::is_installed() && (!citus::written_tables().empty() || citus::may_have_delegated()));
}

/// Whether this transaction has written only to the tables in idempotency.bookkeeping_tables, and so needs no mark.
/// Returns false if in doubt. sql/requests/bookkeeping.sql makes the decision.
bool wrote_only_bookkeeping_tables(const char* schema) {
    static pg::Statement wrote_only("SELECT WHERE %s.idempotency_wrote_only($1)");
    const std::string tables = settings::bookkeeping_tables();
    if (tables.empty()) {
        return false;
    }
    const pg::Spi spi;
    return wrote_only.execute(schema, {tables}, pg::Sees::now) > 0;
}

/// While idempotency_keys is small, the planner prefers a sequential scan. Such a scan reads every key, so it would
/// make a SERIALIZABLE transaction conflict with the requests of other keys.
void avoid_scans(const pg::LocalSettings& settings) {
    settings.set("enable_seqscan", "off");
    settings.set("jit", "off");  // a scan in a trigger of the owner now looks expensive
}

bool is_on_workers(const OwnedTable& table) { return citus::is_installed() && citus::manages(table.id); }

/// The role as which we write the mark. Usually we use the owner of idempotency_keys. Citus, however, opens a separate
/// connection to a worker for each role, and lets only one of them write to the same shards. The handler may already
/// have written there, so with Citus we stay in the current role if it has the privileges.
Oid role_for(const OwnedTable& table) {
    if (!is_on_workers(table)) {
        return table.owner;
    }
    constexpr AclMode needed = ACL_SELECT | ACL_UPDATE;
    const bool may_mark =
        pg::call([&] { return pg_class_aclmask(table.id, GetUserId(), needed, ACLMASK_ALL) == needed; });
    return may_mark ? GetUserId() : table.owner;
}

/// Locks the row of the attempt if it is not marked yet. A wait for a lock on a worker of Citus would ignore
/// lock_timeout, so this function polls with SKIP LOCKED until that timeout.
void lock_on_worker(const OwnedTable& table, const Uuid& principal_id, const Uuid& key, const Uuid& attempt) {
    static pg::Statement try_lock(
        "SELECT FROM %s.idempotency_keys"
        " WHERE principal_id = $1 AND key = $2 AND resource_id = $3"
        " AND state = 'in_progress' AND response_status = " SQL_STATUS_UNMARKED " FOR UPDATE SKIP LOCKED");
    static pg::Statement find(
        "SELECT FROM %s.idempotency_keys"
        " WHERE principal_id = $1 AND key = $2 AND resource_id = $3"
        " AND state = 'in_progress' AND response_status = " SQL_STATUS_UNMARKED);
    const TimestampTz deadline = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LockTimeout);
    while (try_lock.execute(table.schema, {principal_id, key, attempt}, pg::Sees::now) == 0 &&
           find.execute(table.schema, {principal_id, key, attempt}, pg::Sees::now) > 0) {
        if (GetCurrentTimestamp() >= deadline) {
            pg::fail(ERRCODE_LOCK_NOT_AVAILABLE, "could not lock the idempotency key of this attempt",
                     "Another transaction has held it for longer than lock_timeout.",
                     "Roll back. If the handler deletes its own user, call mark_effect() before that.");
        }
        pg::call([] { DirectFunctionCall1(pg_sleep, Float8GetDatum(0.01)); });
    }
}

[[noreturn]] void fail_without_key(const char* schema, const Uuid& principal_id, const Uuid& key) {
    static pg::Statement any_attempt("SELECT FROM %s.idempotency_keys WHERE principal_id = $1 AND key = $2");
    if (any_attempt.execute(schema, {principal_id, key}, pg::Sees::now) == 0) {
        pg::fail(sqlstates::attempt_replaced, "the idempotency key of this attempt is gone",
                 "The key was deleted with its principal, its request has ended, or a crash has lost it.",
                 "Roll back. If the handler deletes its own user, call mark_effect() before that.");
    }
    pg::fail(sqlstates::attempt_replaced, "this attempt no longer holds its idempotency key",
             "A retry has taken the key over, or the request has ended.",
             "Roll back. If the handler is only slow, set idempotency.takeover_after higher.");
}

/// This is a statement of its own, because Citus cannot cast a column to a timestamp in an UPDATE.
/// @param expiry text
void set_expiry(const char* schema, const Uuid& principal_id, const Uuid& key, Datum expiry) {
    static pg::Statement statement(
        "UPDATE %s.idempotency_keys SET expires_at = $3::timestamptz WHERE principal_id = $1 AND key = $2");
    statement.execute(schema, {principal_id, key, {TEXTOID, expiry}}, pg::Sees::now);
}

/// Marks the key of an attempt. Every role may do so, because a handler can change its role. Knowing the id of the
/// attempt is the permission.
/// @param always true if the library marks on a second connection. An open transaction of the handler may then hold a
///   lock on the row, so with Citus we first call lock_on_worker(), whose wait has a time limit.
/// @throws pg::ServerError IK008 if the key does not belong to this attempt
void mark(const OwnedTable& table, const Uuid& principal_id, const Uuid& key, const Uuid& attempt, bool always) {
    // A marked key stays until it gets a response or is settled, unless its claim has a limit. A write after a response
    // that was no failure makes no open case, so nobody would settle that key.
    static KeyStatement& first_mark = KeyStatement::make(
        "UPDATE %s.idempotency_keys SET response_status = " SQL_STATUS_MARKED
        ", expires_at = CASE WHEN response_body ? 'case_expires'"
        " OR response_body @? '$.first_status ? (@ < 500 && @ != 408)' THEN expires_at ELSE 'infinity' END"
        " WHERE principal_id = $1 AND key = $2 AND resource_id = $3"
        " AND state = 'in_progress' AND response_status = " SQL_STATUS_UNMARKED,
        " RETURNING CASE WHEN response_body ? 'first_status' AND expires_at < 'infinity'"
        " THEN response_body ->> 'keep_until' END");
    static pg::Statement earlier_mark(
        "SELECT FROM %s.idempotency_keys"
        " WHERE principal_id = $1 AND key = $2 AND resource_id = $3"
        " AND state = 'in_progress' AND response_status = " SQL_STATUS_MARKED);
    const pg::Spi spi;
    const pg::AsOwner as_owner(role_for(table), SECURITY_NOFORCE_RLS);
    const pg::LocalSettings settings;
    avoid_scans(settings);
    // If the handler has deleted its principal in a transaction that is still open, that transaction locks the key's
    // row while the handler waits for this mark. PostgreSQL cannot detect such a deadlock, so we limit the wait.
    if (LockTimeout == 0) {
        settings.set("lock_timeout", "1min");
    }
    if (always && is_on_workers(table)) {
        lock_on_worker(table, principal_id, key, attempt);
    }
    if (first_mark.for_key(table.schema, key)->execute(table.schema, {principal_id, key, attempt}, pg::Sees::now) ==
        0) {
        if (earlier_mark.execute(table.schema, {principal_id, key, attempt}, pg::Sees::now) == 0) {
            fail_without_key(table.schema, principal_id, key);
        }
    } else if (const std::optional<Datum> keep_until = pg::column(1)) {
        // The attempt had ended without a mark, which left its row only takeover_after to live.
        set_expiry(table.schema, principal_id, key, *keep_until);
    }
}

}  // namespace

void make_mark_durable() {
    if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF) {
        pg::set_local("synchronous_commit", "local");
    }
}

void unmark_lost_claim(const char* schema, const Uuid& principal_id, const Uuid& key, const Uuid& attempt) {
    static pg::Statement unmark("UPDATE %s.idempotency_keys SET response_status = " SQL_STATUS_UNMARKED
                                " WHERE principal_id = $1 AND key = $2 AND resource_id = $3"
                                " AND state = 'in_progress' AND response_status = " SQL_STATUS_MARKED
                                " AND NOT response_body ? 'first_status' RETURNING response_body ->> 'keep_until'");
    const pg::Spi spi;
    const pg::LocalSettings settings;
    avoid_scans(settings);
    if (unmark.execute(schema, {principal_id, key, attempt}, pg::Sees::now) == 0) {
        return;
    }
    if (const std::optional<Datum> keep_until = pg::column(1)) {
        set_expiry(schema, principal_id, key, *keep_until);
    }
}

}  // namespace idempotency

PG_ENTRY(idempotency_mark, BOOLOID, UUIDOID, UUIDOID, UUIDOID, BOOLOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const Uuid principal_id = arguments.uuid(0, "principal_id");
    const Uuid key = arguments.uuid(1, "key");
    const Uuid attempt = arguments.uuid(2, "attempt");
    const bool always = !arguments.is_null(3) && DatumGetBool(arguments.datum(3));
    if (!always && !has_written()) {
        return BoolGetDatum(false);
    }
    const char* const schema = schema_of(fcinfo->flinfo->fn_oid);
    if (!always && wrote_only_bookkeeping_tables(schema)) {
        return BoolGetDatum(false);
    }
    const OwnedTable table = lock_owned_table(schema, RowExclusiveLock);
    if (!shortcut::mark(table.schema, table.owner, principal_id, key, attempt)) {
        mark(table, principal_id, key, attempt, always);
    }
    make_mark_durable();
    return BoolGetDatum(true);
}
