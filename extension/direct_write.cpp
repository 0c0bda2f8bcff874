// Completing a key without SQL. ExecSimpleRelationUpdate checks what an UPDATE checks: constraints, indexes and the replica identity.
// Called by key_table.
#include "direct_write.hpp"

#include <array>
#include <cstring>

#include "pg/arguments.hpp"

namespace idempotency::direct_write {
namespace {

/// The columns of the table, in their order.
constexpr std::array<pg::Column, 10> columns{{{"principal_id", UUIDOID},
                                              {"key", UUIDOID},
                                              {"action", TEXTOID},
                                              {"request_sha256", BYTEAOID},
                                              {"state", TEXTOID},
                                              {"response_status", INT2OID},
                                              {"response_body", JSONBOID},
                                              {"resource_id", UUIDOID},
                                              {"created_at", TIMESTAMPTZOID},
                                              {"expires_at", TIMESTAMPTZOID}}};

bool has_our_columns(TupleDesc descriptor) {
    if (descriptor->natts != static_cast<int>(columns.size())) {
        return false;
    }
    for (std::size_t i = 0; i < columns.size(); ++i) {
        const FormData_pg_attribute* const column = TupleDescAttr(descriptor, i);
        if (column->atttypid != columns.at(i).type || column->atttypmod != -1 || column->attgenerated != '\0' ||
            std::strcmp(NameStr(column->attname), columns.at(i).name) != 0) {
            return false;
        }
    }
    return true;
}

/// ExecSimpleRelationUpdate fires no trigger for a statement or for certain columns, so any other trigger needs an UPDATE.
bool has_only_our_foreign_key(Relation table) {
    for (int i = 0; table->trigdesc != nullptr && i < table->trigdesc->numtriggers; ++i) {
        const Trigger& trigger = table->trigdesc->triggers[i];
        if (trigger.tgdeferrable || (trigger.tgfoid != F_RI_FKEY_CHECK_INS && trigger.tgfoid != F_RI_FKEY_CHECK_UPD)) {
            return false;
        }
    }
    const List* const keys = RelationGetFKeyList(table);
    const auto* const key = keys == NIL ? nullptr : linitial_node(ForeignKeyCacheInfo, keys);
    return key == nullptr || (list_length(keys) == 1 && key->nkeys == 1 && key->conkey[0] == 1);
}

/// Whether the server would do no more for a statement than this file does.
bool is_plain(Relation table) {
    constexpr AclMode privileges = ACL_SELECT | ACL_UPDATE;
    const FormData_pg_class& kind = *table->rd_rel;
    return kind.relkind == RELKIND_RELATION && kind.relam == HEAP_TABLE_AM_OID && !kind.relispartition &&
           !kind.relhassubclass && !kind.relrowsecurity && table->rd_rules == nullptr &&
           has_our_columns(RelationGetDescr(table)) && has_only_our_foreign_key(table) &&
           pg_class_aclmask(RelationGetRelid(table), GetUserId(), privileges, ACLMASK_ALL) == privileges;
}

/// Reads the row of a key, if it is still where it was inserted. This transaction may have moved it, or have emptied the table.
bool fetch(Relation table, const StartedRow& started, const Uuid& principal_id, const Uuid& key, TupleTableSlot* row) {
    ItemPointerData position = started.position;
    if (ItemPointerGetBlockNumber(&position) >= RelationGetNumberOfBlocks(table) ||
        !table_tuple_fetch_row_version(table, &position, GetActiveSnapshot(), row)) {
        return false;
    }
    slot_getallattrs(row);
    return pg::uuid_of(row->tts_values[0]) == principal_id && pg::uuid_of(row->tts_values[1]) == key;
}

/// Replaces the last columns of a row.
void fill(TupleTableSlot* row, const TupleTableSlot* before, const StartedRow& started, const Response& response) {
    const Datum* const old = before->tts_values;
    std::size_t column = 0;
    for (const std::optional<Datum>& value : std::initializer_list<std::optional<Datum>>{
             old[0], old[1], old[2], old[3], CStringGetTextDatum("completed"), Int16GetDatum(response.status),
             response.body, pg::uuid_datum(response.resource_id), old[8],
             TimestampTzGetDatum(started.new_end().value_or(DatumGetTimestampTz(old[9])))}) {
        row->tts_values[column] = value.value_or(Datum{});
        row->tts_isnull[column++] = !value;
    }
    ExecStoreVirtualTuple(row);
}

void update(Relation table, EState* executor, TupleTableSlot* before, TupleTableSlot* after) {
    // The server allocates the target, because its size has changed in a minor version. That opens the table once more.
    ResultRelInfo* const target = ExecGetTriggerResultRel(executor, RelationGetRelid(table), nullptr);
    AfterTriggerBeginQuery();
    ExecOpenIndices(target, false);
    ExecSimpleRelationUpdate(target, executor, nullptr, before, after);
    ExecCloseIndices(target);
    AfterTriggerEndQuery(executor);  // checks the foreign key
    table_close(table, NoLock);
    CommandCounterIncrement();
}

bool complete_in(Relation table, const StartedRow& started, const Uuid& principal_id, const Uuid& key,
                 const Response& response) {
    EState* const executor = CreateExecutorState();
    PushCopiedSnapshot(GetActiveSnapshot());
    UpdateActiveSnapshotCommandId();  // sees the row that this transaction inserted
    executor->es_snapshot = GetActiveSnapshot();
    TupleTableSlot* const before = table_slot_create(table, &executor->es_tupleTable);
    const bool found = fetch(table, started, principal_id, key, before);
    if (found) {
        TupleTableSlot* const after = table_slot_create(table, &executor->es_tupleTable);
        fill(after, before, started, response);
        update(table, executor, before, after);
    }
    PopActiveSnapshot();
    ExecResetTupleTable(executor->es_tupleTable, false);
    FreeExecutorState(executor);
    return found;
}

}  // namespace

bool complete(const StartedRow& started, const Uuid& principal_id, const Uuid& key, const Response& response) {
    // An extension with this hook, such as pgaudit, has to see the statement. So has a transaction that has become read-only.
    if (!OidIsValid(started.table) || XactReadOnly || ExecutorCheckPerms_hook != nullptr) {
        return false;
    }
    Relation table = try_table_open(started.table, RowExclusiveLock);
    if (table == nullptr) {
        return false;
    }
    const bool completed = is_plain(table) && complete_in(table, started, principal_id, key, response);
    table_close(table, NoLock);
    return completed;
}

}  // namespace idempotency::direct_write
