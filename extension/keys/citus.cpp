// Reads the catalogs of Citus and the locks of the local PostgreSQL server. This file calls no code of Citus.
#include "keys/citus.hpp"

#include <span>
#include <string>
#include <utility>

#include "pg/spi.hpp"

namespace idempotency::citus {
namespace {

int key_locks = 0;  ///< how many KeyLocks this transaction has taken and not released with release()

struct Savepoint {
    SubTransactionId id = InvalidSubTransactionId;
    CommandId first_command = FirstCommandId;
};
Savepoint latest_savepoint;

void on_transaction_event(XactEvent, void*) { key_locks = 0; }

void on_subtransaction_event(SubXactEvent event, SubTransactionId id, SubTransactionId, void*) {
    if (event == SUBXACT_EVENT_START_SUB) {  // PostgreSQL also sends this event after ROLLBACK TO
        latest_savepoint = {id, GetCurrentCommandId(false)};
    }
}

bool is_ours_to_write(const LockInstanceData& lock) {
    return lock.pid == MyProcPid && lock.locktag.locktag_type == LOCKTAG_RELATION &&
           (lock.holdMask & LOCKBIT_ON(RowExclusiveLock)) != 0;
}

bool is_table(Oid relation) {
    const char kind = pg::call([&] { return get_rel_relkind(relation); });
    return kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE;
}

}  // namespace

void watch_transactions() {
    RegisterXactCallback(on_transaction_event, nullptr);
    RegisterSubXactCallback(on_subtransaction_event, nullptr);
}

bool is_installed() {
    return pg::call([] { return OidIsValid(get_relname_relid("pg_dist_partition", PG_CATALOG_NAMESPACE)); });
}

bool manages(Oid table) {
    static pg::Statement statement("SELECT FROM %s.pg_dist_partition WHERE logicalrelid OPERATOR(pg_catalog.=) $1");
    const pg::Spi spi;
    return statement.execute("pg_catalog", {{OIDOID, ObjectIdGetDatum(table)}}, pg::Sees::now) > 0;
}

bool has_tables_on_workers() {
    static pg::Statement statement(
        "SELECT FROM %s.pg_dist_partition WHERE partmethod OPERATOR(pg_catalog.<>) 'n'"
        " OR repmodel OPERATOR(pg_catalog.=) 't' OR colocationid OPERATOR(pg_catalog.<>) 0 LIMIT 1");
    const pg::Spi spi;
    return statement.execute("pg_catalog", {}, pg::Sees::now) > 0;
}

std::vector<Oid> written_tables() {
    LockData* const all = pg::call([] { return GetLockStatusData(); });
    std::vector<Oid> tables;
    for (const LockInstanceData& lock : std::span(all->locks, all->nelements)) {
        if (is_ours_to_write(lock) && is_table(lock.locktag.locktag_field2)) {
            tables.push_back(lock.locktag.locktag_field2);
        }
    }
    pfree(all->locks);
    pfree(all);
    return tables;
}

// Citus "delegates" a function call when it runs the call on a worker. It can do so for each function that has a
// distribution argument, but within a transaction block only for the functions with force_delegation.
bool may_have_delegated() {
    static pg::Statement statement(
        "SELECT FROM %s.pg_dist_object"
        " WHERE force_delegation OR distribution_argument_index IS NOT NULL AND NOT $1 LIMIT 1");
    const pg::Spi spi;
    return !XactReadOnly &&
           statement.execute("pg_catalog", {{BOOLOID, BoolGetDatum(IsTransactionBlock())}}, pg::Sees::now) > 0;
}

bool has_written_in_savepoint(CommandId since) {
    return latest_savepoint.id == GetCurrentSubTransactionId() && latest_savepoint.first_command >= since &&
           GetCurrentCommandId(false) > latest_savepoint.first_command;
}

KeyLock::KeyLock(const Uuid& principal_id, const Uuid& key) {
    // All sessions share the memory for locks, and a bulk import can claim any number of keys in one transaction. So a
    // transaction locks at most max_locks_per_transaction / 2 keys. A claim without the lock is safe, because the
    // primary key of idempotency_keys still lets only one request claim a key.
    if (key_locks >= max_locks_per_xact / 2) {
        return;
    }
    const std::string name = principal_id.to_string() + key.to_string();
    const std::uint64_t hash =
        hash_bytes_extended(reinterpret_cast<const unsigned char*>(name.data()), static_cast<int>(name.size()), 0);
    // The tag is filled in like that of an advisory lock, but then gets the type LOCKTAG_USERLOCK, because advisory
    // locks belong to the application, which may list them.
    SET_LOCKTAG_ADVISORY(tag_, MyDatabaseId, static_cast<uint32>(hash >> 32), static_cast<uint32>(hash), 0);
    tag_.locktag_type = LOCKTAG_USERLOCK;
    pg::call([&] { (void)LockAcquire(&tag_, ExclusiveLock, false, false); });
    is_held_ = true;
    ++key_locks;
}

void KeyLock::release() {
    if (std::exchange(is_held_, false)) {
        pg::call([&] { (void)LockRelease(&tag_, ExclusiveLock, false); });
        --key_locks;
    }
}

}  // namespace idempotency::citus
