// Looks a principal up as the foreign key of idempotency_keys would, but without a lock on its row, and adds new ones.
// Called by request and open.
#include "principals.hpp"

#include "pg/spi.hpp"

namespace idempotency {
namespace {

/// The server has a copy of a foreign key for each partition of the table that it refers to. May raise a server error.
bool is_for_a_partition(Oid constraint) {
    const HeapTuple row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
    if (!HeapTupleIsValid(row)) {
        return true;  // the partition has just been detached
    }
    const bool has_parent = OidIsValid(reinterpret_cast<Form_pg_constraint>(GETSTRUCT(row))->conparentid);
    ReleaseSysCache(row);
    return has_parent;
}

/// The foreign keys on the column principal_id. May raise a server error.
/// @return a list of ForeignKeyCacheInfo
List* references_of(const char* schema) {
    Relation keys =
        table_open(get_relname_relid("idempotency_keys", get_namespace_oid(schema, false)), AccessShareLock);
    // A copy: the server can free its own list at each look into the catalogs.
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

struct Lookup {
    const char* query;
    Oid owner;  ///< of the table that it reads
};

/// Locks the table, so that its name stays its own. May raise a server error.
Lookup lookup_for(const ForeignKeyCacheInfo& reference) {
    Relation table = table_open(reference.confrelid, AccessShareLock);
    const char* const name =
        quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), RelationGetRelationName(table));
    const char* const column = quote_identifier(get_attname(reference.confrelid, reference.confkey[0], false));
    const char* const only = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE ? "" : "ONLY";
    const Lookup lookup{psprintf("SELECT FROM %s %s WHERE %s OPERATOR(pg_catalog.=) $1", only, name, column),
                        table->rd_rel->relowner};
    table_close(table, NoLock);
    return lookup;
}

/// The caller may have no privileges on that table. After an error, the server takes those of the owner back.
bool finds(const Lookup& lookup, const Uuid& principal_id) {
    Oid user = InvalidOid;
    int context = 0;
    GetUserIdAndSecContext(&user, &context);
    SetUserIdAndSecContext(lookup.owner, context | SECURITY_LOCAL_USERID_CHANGE | SECURITY_NOFORCE_RLS);
    const bool found = pg::execute(lookup.query, {principal_id}) > 0;
    SetUserIdAndSecContext(user, context);
    return found;
}

/// Locks the table principals, so that it keeps its owner and its columns. May raise a server error.
/// @return InvalidOid if there is none
Oid lock_owner_of_principals(const char* schema) {
    RangeVar name{};
    name.type = T_RangeVar;
    name.schemaname = const_cast<char*>(schema);
    name.relname = const_cast<char*>("principals");
    Relation table = table_openrv_extended(&name, RowExclusiveLock, true);
    if (table == nullptr) {
        return InvalidOid;
    }
    const Oid owner = table->rd_rel->relowner;
    table_close(table, NoLock);
    return owner;
}

}  // namespace

bool add_principal(const char* schema, const Uuid& principal_id) {
    static pg::Statement adds_as_owner("SELECT WHERE %s.idempotency_adds_as_owner()");
    static pg::Statement add("SELECT WHERE %s.idempotency_add_principal($1)");
    const pg::Spi spi;
    const Oid owner = pg::call([&] { return lock_owner_of_principals(schema); });
    if (!OidIsValid(owner) || adds_as_owner.execute(schema, {}, pg::Sees::now) == 0) {
        return add.execute(schema, {principal_id}, pg::Sees::now) > 0;
    }
    // As for VACUUM: code of the owner runs with no other privileges, and leaves nothing behind in this session. After an error, the server
    // takes the privileges back.
    Oid user = InvalidOid;
    int context = 0;
    GetUserIdAndSecContext(&user, &context);
    const int settings = NewGUCNestLevel();
    SetUserIdAndSecContext(owner, context | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION);
    const bool is_added = add.execute(schema, {principal_id}, pg::Sees::now) > 0;
    AtEOXact_GUC(false, settings);
    SetUserIdAndSecContext(user, context);
    return is_added;
}

bool has_principal(const char* schema, const Uuid& principal_id) {
    const pg::Spi spi;
    const List* const references = pg::call([&] { return references_of(schema); });
    for (int i = 0; i < list_length(references); ++i) {
        const Lookup lookup = pg::call([&] { return lookup_for(*list_nth_node(ForeignKeyCacheInfo, references, i)); });
        if (!finds(lookup, principal_id)) {
            return false;
        }
    }
    return true;
}

}  // namespace idempotency
