// Compares our two tables with what the installation creates. It reads the server's caches and runs no query, because
// a query under REPEATABLE READ or SERIALIZABLE would miss what was added since the transaction began.
#include "keys/table_additions.hpp"

#include <algorithm>
#include <optional>
#include <span>
#include <string_view>

#include "pg/local_settings.hpp"

namespace idempotency {
namespace {

/// The two tables that were examined last, and the result.
struct {
    Oid keys = InvalidOid;
    Oid principals = InvalidOid;
    bool has_changed = false;  ///< since the examination began
    std::optional<bool> is_plain;
    std::optional<shortcut::StandardTables> standard;
} examined;

void on_table_change(Datum, Oid table) {
    if (!OidIsValid(table) || table == examined.keys || table == examined.principals) {  // InvalidOid means all tables
        examined.has_changed = true;
    }
}

// The functions from here to examine() may raise server errors.

/// @param tree a default or a check constraint
bool is_our_expression(const char* tree, Relation table) {
    const std::string_view sql = TextDatumGetCString(
        DirectFunctionCall2(pg_get_expr, CStringGetTextDatum(tree), ObjectIdGetDatum(table->rd_id)));
    return sql == "true" || sql == "now()" || sql == "'in_progress'::text" ||
           sql == "(state = ANY (ARRAY['in_progress'::text, 'completed'::text]))";
}

bool has_only_our_expressions(Relation table) {
    const TupleConstr* const all = table->rd_att->constr;
    const auto is_our_default = [&](const AttrDefault& value) { return is_our_expression(value.adbin, table); };
    const auto is_our_check = [&](const ConstrCheck& check) { return is_our_expression(check.ccbin, table); };
    return all == nullptr || (std::ranges::all_of(std::span(all->defval, all->num_defval), is_our_default) &&
                              std::ranges::all_of(std::span(all->check, all->num_check), is_our_check));
}

bool has_only_our_indexes(Relation table) {
    const List* const indexes = RelationGetIndexList(table);
    return std::ranges::all_of(std::span(list_head(indexes), list_length(indexes)), [](const ListCell& index) {
        const std::string_view sql =
            TextDatumGetCString(DirectFunctionCall1(pg_get_indexdef, ObjectIdGetDatum(index.oid_value)));
        return sql.ends_with(" btree (principal_id, key)") || sql.ends_with(" btree (expires_at)") ||
               sql.ends_with(" btree (id)");
    });
}

/// The application's own type, such as a domain, can have checks and a default.
bool has_only_our_columns(Relation table, int count) {
    for (int i = 0; i < table->rd_att->natts; ++i) {
        const auto* const column = TupleDescAttr(table->rd_att, i);
        if (!column->attisdropped && (--count < 0 || column->atttypid >= FirstGenbkiObjectId)) {
            return false;
        }
    }
    return true;
}

/// Our only triggers are those of the foreign key between our two tables.
bool has_only_our_triggers(Relation table, Oid other_table) {
    const TriggerDesc* const all = table->trigdesc;
    return all == nullptr || std::ranges::all_of(std::span(all->triggers, all->numtriggers), [&](const Trigger& one) {
               return one.tgisinternal && OidIsValid(other_table) && one.tgconstrrelid == other_table;
           });
}

bool is_plain(Relation table, int columns, Oid other_table) {
    const FormData_pg_class& row = *table->rd_rel;
    return row.relkind == RELKIND_RELATION && !row.relhassubclass && !row.relrowsecurity &&
           table->rd_rules == nullptr && RelationGetStatExtList(table) == NIL && has_only_our_columns(table, columns) &&
           has_only_our_triggers(table, other_table) && has_only_our_expressions(table) && has_only_our_indexes(table);
}

/// By the same two signs as in idempotency_own_principals.
bool was_created_by_us(Oid principals) {
    const char* const comment = GetComment(principals, RelationRelationId, 0);
    return (comment != nullptr && std::string_view(comment).starts_with("Who sends requests; idempotency keys ")) ||
           OidIsValid(get_relation_constraint_oid(principals, "made_by_pg_idempotency", true));
}

/// Leaves is_plain empty if principals is locked. A replay does not use that table, so it must not wait for it here.
void examine_both(Relation keys) {
    examined.principals = get_relname_relid("principals", RelationGetNamespace(keys));
    const bool keys_are_plain = is_plain(keys, shortcut::column_count, examined.principals);
    if (const bool has_foreign_key = keys->trigdesc != nullptr; !keys_are_plain || !has_foreign_key) {
        examined.is_plain = keys_are_plain;
    } else if (ConditionalLockRelationOid(examined.principals, AccessShareLock)) {
        Relation principals = table_open(examined.principals, NoLock);
        examined.standard = shortcut::find_standard_tables(keys, principals);
        examined.is_plain = was_created_by_us(examined.principals) && is_plain(principals, 1, examined.keys);
        table_close(principals, AccessShareLock);
    }
}

void examine(Oid keys) {
    pg::call([] { AcceptInvalidationMessages(); });  // our lock does not keep an index from being added
    if (!OidIsValid(examined.keys)) {
        pg::call([] { CacheRegisterRelcacheCallback(on_table_change, Datum{}); });
    }
    if (keys == examined.keys && !examined.has_changed && examined.is_plain.has_value()) {
        return;
    }
    examined = {};
    examined.keys = keys;
    const pg::LocalSettings settings;
    settings.fix_search_path();  // so that each function of the application is printed with its schema
    pg::call([&] {
        Relation table = table_open(keys, NoLock);
        examine_both(table);
        table_close(table, NoLock);
    });
}

}  // namespace

bool has_additions(Oid keys) {
    examine(keys);
    return examined.has_changed || !examined.is_plain.value_or(false);
}

std::optional<shortcut::StandardTables> standard_tables(Oid keys) {
    examine(keys);
    return examined.has_changed ? std::nullopt : examined.standard;
}

bool tables_have_changed() noexcept { return examined.has_changed; }

}  // namespace idempotency
