// Compares the tables with migrations/00002_idempotency_keys.sql. Every function may raise a server error.
#include "keys/shortcut/standard_tables.hpp"

#include <algorithm>
#include <array>
#include <span>
#include <string_view>
#include <utility>

namespace idempotency::shortcut {
namespace {

struct Definition {
    std::string_view name;
    Oid type;
    bool is_required;
    bool has_default = false;
};

/// By Column.
constexpr std::array<Definition, column_count> definitions{{{"principal_id", UUIDOID, true},
                                                            {"key", UUIDOID, true},
                                                            {"action", TEXTOID, true},
                                                            {"request_sha256", BYTEAOID, true},
                                                            {"state", TEXTOID, true, true},
                                                            {"response_status", INT2OID, false},
                                                            {"response_body", JSONBOID, false},
                                                            {"resource_id", UUIDOID, false},
                                                            {"created_at", TIMESTAMPTZOID, true, true},
                                                            {"expires_at", TIMESTAMPTZOID, true}}};

constexpr AttrNumber number_of(Column column) { return static_cast<AttrNumber>(std::to_underlying(column) + 1); }

bool has_standard_columns(Relation keys) {
    int index = 0;
    const auto is_next = [&](const Definition& expected) {
        const FormData_pg_attribute& column = *TupleDescAttr(keys->rd_att, index++);
        return NameStr(column.attname) == expected.name && column.atttypid == expected.type && column.atttypmod == -1 &&
               column.attnotnull == expected.is_required && column.atthasdef == expected.has_default &&
               column.attgenerated == '\0' && column.attidentity == '\0';
    };
    return keys->rd_att->natts == column_count && std::ranges::all_of(definitions, is_next);
}

/// The INSERT of a claim leaves the state to its default.
bool starts_in_progress(Relation keys) {
    Node* const value = build_column_default(keys, number_of(Column::state));
    return std::string_view(deparse_expression(value, NIL, false, false)) == "'in_progress'::text";
}

/// Whether a valid index has exactly these columns, and enforces uniqueness or nothing.
bool is_index_on(Oid index_id, std::initializer_list<AttrNumber> columns, bool is_unique) {
    HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index_id));
    if (row == nullptr) {
        return false;
    }
    const FormData_pg_index& index = *reinterpret_cast<Form_pg_index>(GETSTRUCT(row));
    return index.indisvalid && index.indimmediate && index.indisunique == is_unique && !index.indisexclusion &&
           std::ranges::equal(std::span(&index.indkey.values[0], index.indnatts), columns);
}

/// @param id the column of principals
bool has_standard_foreign_key(Relation keys, AttrNumber id) {
    const auto checks_at_once = [](const Trigger& one) {
        return RI_FKey_trigger_type(one.tgfoid) == RI_TRIGGER_FK && one.tgenabled == TRIGGER_FIRES_ON_ORIGIN &&
               !one.tgdeferrable;
    };
    if (!std::ranges::all_of(std::span(keys->trigdesc->triggers, keys->trigdesc->numtriggers), checks_at_once)) {
        return false;
    }
    const List* const all = RelationGetFKeyList(keys);
    if (list_length(all) != 1) {
        return false;
    }
    const auto& reference = *static_cast<const ForeignKeyCacheInfo*>(linitial(all));
    return reference.nkeys == 1 && reference.conkey[0] == number_of(Column::principal_id) && reference.confkey[0] == id;
}

bool is_ordinary_heap(Relation table) {
    const FormData_pg_class& row = *table->rd_rel;
    return row.relkind == RELKIND_RELATION && row.relam == HEAP_TABLE_AM_OID && !row.relispartition;
}

/// InvalidOid if there is none.
Oid primary_key_of(Relation table) {
    list_free(RelationGetIndexList(table));  // which fills in rd_pkindex
    return table->rd_pkindex;
}

}  // namespace

std::optional<StandardTables> find_standard_tables(Relation keys, Relation principals) {
    const Oid keys_index = primary_key_of(keys);
    const List* const other_indexes = list_delete_oid(RelationGetIndexList(keys), keys_index);
    if (!is_ordinary_heap(keys) || !is_ordinary_heap(principals) || list_length(other_indexes) != 1) {
        return std::nullopt;
    }
    const StandardTables tables{.keys = RelationGetRelid(keys),
                                .keys_index = keys_index,
                                .expiry_index = linitial_oid(other_indexes),
                                .toast_table = keys->rd_rel->reltoastrelid,
                                .principals = RelationGetRelid(principals),
                                .principals_index = primary_key_of(principals)};
    const AttrNumber id = get_attnum(tables.principals, "id");
    const bool is_standard =
        has_standard_columns(keys) && starts_in_progress(keys) && OidIsValid(tables.toast_table) &&
        is_index_on(tables.keys_index, {number_of(Column::principal_id), number_of(Column::key)}, true) &&
        is_index_on(tables.expiry_index, {number_of(Column::expires_at)}, false) &&
        is_index_on(tables.principals_index, {id}, true) && get_atttype(tables.principals, id) == UUIDOID &&
        has_standard_foreign_key(keys, id);
    return is_standard ? std::optional(tables) : std::nullopt;
}

}  // namespace idempotency::shortcut
