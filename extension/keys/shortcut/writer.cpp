// The server's own routines write the heap, TOAST, every index and the WAL here, in the order of ExecInsert and
// ExecUpdate in nodeModifyTable.c. Every function may raise a server error.
//
// A minor release can add a field at the end of a structure, as it did to ResultRelInfo in 2024. So the server
// allocates each structure if it has a function for that, and the other ones get room to grow.
#include "keys/shortcut/writer.hpp"

#include <algorithm>
#include <array>
#include <span>
#include <utility>

#include "keys/table_additions.hpp"
#include "pg/arguments.hpp"
#include "pg/compat.hpp"

namespace idempotency::shortcut {
namespace {

template <typename Structure>
Structure* allocate_with_room() {
    constexpr Size size = 512;
    static_assert(2 * sizeof(Structure) <= size);
    return static_cast<Structure*>(palloc0(size));
}

/// A snapshot that also sees uncommitted rows, and tells afterwards which open transaction has written the row.
Snapshot new_dirty_snapshot() {
    auto* const dirty = allocate_with_room<SnapshotData>();
    InitDirtySnapshot(*dirty);
    return dirty;
}

bool has_met_writer(Snapshot dirty) { return TransactionIdIsValid(dirty->xmin) || TransactionIdIsValid(dirty->xmax); }

struct Lock {
    Oid relation;
    LOCKMODE mode;
};

void unlock(std::span<const Lock> locks) {
    for (const Lock& lock : locks) {
        UnlockRelationOid(lock.relation, lock.mode);
    }
}

/// Takes all locks or none. It also fails if a table has changed before we got the locks.
bool try_lock(std::span<const Lock> locks) {
    const auto refused = std::ranges::find_if_not(
        locks, [](const Lock& lock) { return ConditionalLockRelationOid(lock.relation, lock.mode); });
    if (refused == locks.end() && !tables_have_changed()) {
        return true;
    }
    unlock({locks.begin(), refused});
    return false;
}

/// The server's routines would wait for these, which somebody can lock without their table.
std::array<Lock, 3> parts_of(const StandardTables& tables) {
    return {{{tables.keys_index, RowExclusiveLock},
             {tables.expiry_index, RowExclusiveLock},
             {tables.toast_table, RowExclusiveLock}}};
}

/// Privileges for single columns do not count, so they lead to SQL.
bool allows(Relation table, Access access) {
    return pg::may_use_schema(access.role, RelationGetNamespace(table)) &&
           pg_class_aclmask(RelationGetRelid(table), access.role, access.privileges, ACLMASK_ALL) == access.privileges;
}

/// Looks for a row by its primary key, which has one or two UUIDs, and whose index we have locked.
bool find_row(Relation table, Oid index_id, Snapshot snapshot, std::initializer_list<Uuid> ids, TupleTableSlot* row) {
    std::array<ScanKeyData, 2> conditions{};
    AttrNumber count = 0;
    for (const Uuid& id : ids) {
        ScanKeyData* const condition = &conditions[count];
        ScanKeyInit(condition, ++count, BTEqualStrategyNumber, F_UUID_EQ, pg::uuid_datum(id));
    }
    Relation index = index_open(index_id, NoLock);
    IndexScanDesc scan = pg::begin_index_scan(table, index, snapshot, count);
    index_rescan(scan, conditions.data(), count, nullptr, 0);
    const bool is_found = index_getnext_slot(scan, ForwardScanDirection, row);
    index_endscan(scan);
    index_close(index, NoLock);
    return is_found;
}

/// Locks a row as SELECT does with SKIP LOCKED.
bool try_lock_row(Relation table, TupleTableSlot* row, LockTupleMode mode) {
    ItemPointerData position = row->tts_tid;
    return table_tuple_lock(table, &position, GetActiveSnapshot(), row, GetCurrentCommandId(true), mode, LockWaitSkip,
                            TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS, allocate_with_room<TM_FailureData>()) == TM_Ok;
}

/// Whether nobody has updated or deleted a row, not even in an open transaction.
bool is_latest_version(Relation table, TupleTableSlot* row) {
    Snapshot dirty = new_dirty_snapshot();
    return table_tuple_satisfies_snapshot(table, row, dirty) && !has_met_writer(dirty);
}

/// FOR KEY SHARE follows a row to its newer version, and waits there in spite of SKIP LOCKED if that one is being
/// deleted. So we look again just before we lock. A wait then needs both an update and a deletion between these calls.
bool try_lock_principal(Relation principals, TupleTableSlot* row) {
    return is_latest_version(principals, row) && try_lock_row(principals, row, LockTupleKeyShare);
}

}  // namespace

std::optional<Writer> Writer::open(const StandardTables& tables, Access access) {
    Relation table = table_open(tables.keys, NoLock);
    if (allows(table, access) && try_lock(parts_of(tables))) {
        return Writer(tables, table);
    }
    table_close(table, NoLock);
    return std::nullopt;
}

Writer::Writer(const StandardTables& tables, Relation table)
    : tables_(tables),
      table_(table),
      executor_(CreateExecutorState()),
      callers_memory_(MemoryContextSwitchTo(executor_->es_query_cxt)),
      found_(table_slot_create(table, &executor_->es_tupleTable)),
      row_(table_slot_create(table, &executor_->es_tupleTable)) {}

void Writer::close() {
    ExecResetTupleTable(executor_->es_tupleTable, false);
    MemoryContextSwitchTo(callers_memory_);
    FreeExecutorState(executor_);
    unlock(parts_of(tables_));
    table_close(table_, NoLock);
}

Writer::Found Writer::find(const Uuid& principal_id, const Uuid& key) {
    Snapshot dirty = new_dirty_snapshot();
    if (!find_row(table_, tables_.keys_index, dirty, {principal_id, key}, found_)) {
        return Found::nothing;
    }
    if (has_met_writer(dirty)) {
        return Found::row_in_use;
    }
    slot_getallattrs(found_);
    std::copy_n(found_->tts_values, column_count, row_->tts_values);
    std::copy_n(found_->tts_isnull, column_count, row_->tts_isnull);
    return Found::row;
}

std::optional<Datum> Writer::get(Column column) const noexcept {
    const auto index = std::to_underlying(column);
    return row_->tts_isnull[index] ? std::nullopt : std::optional(row_->tts_values[index]);
}

void Writer::set(Column column, std::optional<Datum> value) noexcept {
    row_->tts_values[std::to_underlying(column)] = value.value_or(Datum{});
    row_->tts_isnull[std::to_underlying(column)] = !value;
}

// A foreign key reads principals as the owner of that table, and without its policies. A principal that the snapshot
// of the calling statement does not show is left to SQL, which takes a new snapshot.
bool Writer::insert(const Uuid& principal_id) {
    const std::array<Lock, 2> locks{{{tables_.principals, RowShareLock}, {tables_.principals_index, AccessShareLock}}};
    if (!try_lock(locks)) {
        return false;
    }
    Relation principals = table_open(tables_.principals, NoLock);
    TupleTableSlot* const principal = table_slot_create(principals, nullptr);
    const bool is_inserted =
        allows(principals, {principals->rd_rel->relowner, ACL_SELECT | ACL_SELECT_FOR_UPDATE}) &&
        find_row(principals, tables_.principals_index, GetActiveSnapshot(), {principal_id}, principal) &&
        is_latest_version(principals, principal) && insert_for(principals, principal);
    ExecDropSingleTupleTableSlot(principal);
    table_close(principals, NoLock);
    if (!is_inserted) {
        unlock(locks);
    }
    return is_inserted;
}

// The insertion is speculative, like that of ON CONFLICT DO NOTHING, so we can take it back. The principal is locked
// last, because that lock cannot be taken back, and could cause a deadlock while SQL waits for the key.
bool Writer::insert_for(Relation principals, TupleTableSlot* principal) {
    ExecStoreVirtualTuple(row_);
    ResultRelInfo* const indexes = CatalogOpenIndexes(table_);  // which is fit for any table
    const TransactionId xid = GetCurrentTransactionId();
    const uint32 token = SpeculativeInsertionLockAcquire(xid);
    table_tuple_insert_speculative(table_, row_, GetCurrentCommandId(true), 0, nullptr, token);
    const bool stays = pg::index_speculative_row(indexes, executor_, row_) && try_lock_principal(principals, principal);
    table_tuple_complete_speculative(table_, row_, token, stays);
    SpeculativeInsertionLockRelease(xid);
    CatalogCloseIndexes(indexes);
    return stays;
}

// heap_update does not support its own option for not waiting, so we lock the row first.
bool Writer::update(bool is_shared) {
    CheckCmdReplicaIdentity(table_, CMD_UPDATE);
    if (is_shared && !try_lock_row(table_, found_, LockTupleNoKeyExclusive)) {
        return false;
    }
    ExecStoreVirtualTuple(row_);
    pg::IndexesToUpdate needed{};
    if (pg::update_row(table_, &found_->tts_tid, row_, allocate_with_room<TM_FailureData>(), &needed) != TM_Ok) {
        return false;
    }
    if (needed != pg::no_indexes) {
        ResultRelInfo* const indexes = CatalogOpenIndexes(table_);
        pg::index_updated_row(indexes, executor_, row_, needed);
        CatalogCloseIndexes(indexes);
    }
    return true;
}

}  // namespace idempotency::shortcut
