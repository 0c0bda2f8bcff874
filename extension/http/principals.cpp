// Looks a principal up as the foreign key of idempotency_keys would, but without locking its row, and adds principals.
#include "http/principals.hpp"

#include "keys/key_table.hpp"
#include "pg/as_owner.hpp"
#include "pg/spi.hpp"
#include "pg/subtransaction.hpp"

namespace idempotency {
namespace {

/// Whether a constraint is a copy of another foreign key. PostgreSQL makes such a copy for each partition of the
/// referenced table. May raise a server error.
bool is_for_a_partition(Oid constraint) {
    const HeapTuple row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
    if (!HeapTupleIsValid(row)) {
        // The constraint has just been dropped, as happens to a copy of the foreign key when its partition is detached.
        // We return true so that the caller skips the constraint.
        return true;
    }
    const bool has_parent = OidIsValid(reinterpret_cast<Form_pg_constraint>(GETSTRUCT(row))->conparentid);
    ReleaseSysCache(row);
    return has_parent;
}

/// The foreign keys on the column principal_id. May raise a server error.
/// @return a list of ForeignKeyCacheInfo
List* references_of(const char* schema) {
    Relation keys = table_open(keys_of(schema), AccessShareLock);
    // We copy the list, because PostgreSQL can free the original during any later catalog lookup.
    const List* const all = static_cast<List*>(copyObjectImpl(RelationGetFKeyList(keys)));
    const AttrNumber column = get_attnum(RelationGetRelid(keys), "principal_id");
    table_close(keys, NoLock);
    List* references = NIL;
    for (int i = 0; i < list_length(all); ++i) {
        auto* const reference = list_nth_node(ForeignKeyCacheInfo, all, i);
        if (reference->nkeys == 1 && reference->conkey[0] == column && !is_for_a_partition(reference->conoid)) {
            references = lappend(references, reference);
        }
    }
    return references;
}

/// A statement that runs with the privileges of the owner of its table.
struct OwnersStatement {
    const char* sql = nullptr;  ///< with the id of the principal as $1
    Oid owner = InvalidOid;
};

/// Builds the query that looks for a principal in the table that a foreign key refers to. Locks that table, so that
/// nobody can rename or replace it before the query runs. May raise a server error.
OwnersStatement lookup_for(const ForeignKeyCacheInfo& reference) {
    Relation table = table_open(reference.confrelid, AccessShareLock);
    const char* const column = quote_identifier(get_attname(reference.confrelid, reference.confkey[0], false));
    const char* const only = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE ? "" : "ONLY";
    const OwnersStatement lookup{
        psprintf("SELECT FROM %s %s WHERE %s OPERATOR(pg_catalog.=) $1", only, pg::name_of(table), column),
        table->rd_rel->relowner};
    table_close(table, NoLock);
    return lookup;
}

/// Whether the lookup finds the principal. It runs as the table's owner, because the caller may not be allowed to read
/// the table of principals.
bool finds(const OwnersStatement& lookup, const Uuid& principal_id) {
    const pg::AsOwner as_owner(lookup.owner, SECURITY_NOFORCE_RLS);
    return pg::execute(lookup.sql, {principal_id}) > 0;
}

/// Locks the table principals, so that it keeps its owner and its columns. May raise a server error.
/// @return InvalidOid if there is none
Oid lock_principals(const char* schema) {
    RangeVar name{};
    name.type = T_RangeVar;
    name.schemaname = const_cast<char*>(schema);
    name.relname = const_cast<char*>("principals");
    return RangeVarGetRelid(&name, RowExclusiveLock, true);
}

/// May raise a server error.
OwnersStatement insert_into(Oid principals) {
    Relation table = table_open(principals, NoLock);
    const OwnersStatement insert{psprintf("INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING", pg::name_of(table)),
                                 table->rd_rel->relowner};
    table_close(table, NoLock);
    return insert;
}

/// Inserts a principal with the privileges of the table's owner.
/// @return false if a constraint refuses the row, or if the table has a deferred trigger. PostgreSQL refuses such a
///   trigger here, because it would fire at COMMIT with the caller's privileges.
bool add_as_owner(Oid principals, const Uuid& principal_id) {
    try {
        return pg::in_subtransaction([&] {
            const pg::Spi spi;
            const OwnersStatement insert = pg::call([&] { return insert_into(principals); });
            const pg::AsOwner as_owner(insert.owner);
            pg::execute(insert.sql, {principal_id});
            return true;
        });
    } catch (const pg::ServerError& error) {
        if (error.sqlstate() != ERRCODE_INSUFFICIENT_PRIVILEGE &&
            ERRCODE_TO_CATEGORY(error.sqlstate()) != ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION) {
            throw;
        }
        return false;
    }
}

}  // namespace

bool add_principal(const char* schema, const Uuid& principal_id) {
    static pg::Statement adds_as_owner("SELECT WHERE %s.idempotency_adds_as_owner()");
    static pg::Statement add_as_caller("SELECT WHERE %s.idempotency_add_principal($1)");
    const pg::Spi spi;
    const Oid principals = pg::call([&] { return lock_principals(schema); });
    if (OidIsValid(principals) && adds_as_owner.execute(schema, {}, pg::Sees::now) > 0 &&
        add_as_owner(principals, principal_id)) {
        return true;
    }
    // idempotency_add_principal raises a warning if it cannot insert the row.
    return add_as_caller.execute(schema, {principal_id}, pg::Sees::now) > 0;
}

bool has_principal(const char* schema, const Uuid& principal_id) {
    const pg::Spi spi;
    const List* const references = pg::call([&] { return references_of(schema); });
    for (int i = 0; i < list_length(references); ++i) {
        const OwnersStatement lookup =
            pg::call([&] { return lookup_for(*list_nth_node(ForeignKeyCacheInfo, references, i)); });
        if (!finds(lookup, principal_id)) {
            return false;
        }
    }
    return true;
}

}  // namespace idempotency
