// Reads and writes the table idempotency_settings.
#include "settings_table.hpp"

#include <string>

#include "keys/version_check.hpp"
#include "pg/arguments.hpp"
#include "pg/as_owner.hpp"
#include "pg/spi.hpp"
#include "settings.hpp"

namespace idempotency::settings {
namespace {

/// Whether a table is the one that sql/install/settings.sql has made. Any role that may create tables in our schema
/// could imitate that table, so its owner has to be a role that can already change the keys or the settings.
/// May raise a server error.
bool is_table_of_settings(Relation table) {
    const TupleDesc columns = RelationGetDescr(table);
    if (table->rd_rel->relkind != RELKIND_RELATION || columns->natts < 2 ||
        TupleDescAttr(columns, 0)->atttypid != TEXTOID || TupleDescAttr(columns, 1)->atttypid != TEXTOID ||
        !OidIsValid(get_relation_constraint_oid(RelationGetRelid(table), "made_by_pg_idempotency", true))) {
        return false;
    }
    const Oid owner = table->rd_rel->relowner;
    if (owner == get_role_oid("idempotency_owner", true) || is_member_of_role(owner, ROLE_PG_DATABASE_OWNER)) {
        return true;
    }
    HeapTuple keys = SearchSysCacheCopy1(
        RELOID, ObjectIdGetDatum(get_relname_relid("idempotency_keys", RelationGetNamespace(table))));
    return keys != nullptr && is_member_of_role(owner, reinterpret_cast<Form_pg_class>(GETSTRUCT(keys))->relowner);
}

/// Opens and locks our table idempotency_settings. May raise a server error.
/// @return null if there is none
Relation open_table(Oid schema, LOCKMODE mode) {
    const Oid oid = get_relname_relid("idempotency_settings", schema);
    Relation table = OidIsValid(oid) ? try_relation_open(oid, mode) : nullptr;
    if (table != nullptr && !is_table_of_settings(table)) {
        relation_close(table, mode);
        return nullptr;
    }
    return table;
}

/// Gives the values of the table the rank PGC_S_GLOBAL, which is above postgresql.conf, and below ALTER DATABASE, ALTER
/// ROLE and SET. Such a value survives a rollback, RESET ALL and a reload. We scan the table like a catalog, because
/// that needs no privilege, runs no code of its owner, and ignores the age of the transaction's snapshot.
/// May raise a server error.
/// @return false if there is no table
bool apply_table(Oid schema) {
    Relation table = open_table(schema, AccessShareLock);
    if (table == nullptr) {
        return false;
    }
    SysScanDesc scan = systable_beginscan(table, InvalidOid, false, nullptr, 0, nullptr);
    while (HeapTuple row = systable_getnext(scan)) {
        bool has_no_name = false;
        bool has_no_value = false;
        const Datum name = heap_getattr(row, 1, RelationGetDescr(table), &has_no_name);
        const Datum value = heap_getattr(row, 2, RelationGetDescr(table), &has_no_value);
        if (has_no_name || has_no_value) {
            continue;
        }
        // Another version may have stored other names.
        if (const char* const setting = full_name_of(TextDatumGetCString(name))) {
            SetConfigOption(setting, TextDatumGetCString(value), PGC_USERSET, PGC_S_GLOBAL);
        }
    }
    systable_endscan(scan);
    relation_close(table, AccessShareLock);
    return true;
}

}  // namespace

void read_table_once() {
    static bool has_read = false;
    if (!has_read) {
        const Oid schema = extension_schema();
        has_read = pg::call([&] { return apply_table(schema); });
    }
}

}  // namespace idempotency::settings

// Writes as the table's owner, because a trigger of that owner must not run as the caller, who is often a superuser.
PG_ENTRY(idempotency_store_setting, VOIDOID, TEXTOID, TEXTOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const std::string name(arguments.bytes(0, "name"));
    if (!pg::call([] { return has_privs_of_role(GetUserId(), ROLE_PG_DATABASE_OWNER); })) {
        pg::fail(ERRCODE_INSUFFICIENT_PRIVILEGE, "must be the owner of the database to store a setting",
                 "A stored setting applies to every role.", "Use SET to change the setting for this session.");
    }
    settings::read_table_once();  // now, so that the session never keeps a value that is rolled back

    const Oid home = extension_schema();
    Oid owner = InvalidOid;
    const char* schema = nullptr;
    pg::call([&] {
        if (Relation opened = settings::open_table(home, RowExclusiveLock)) {
            owner = opened->rd_rel->relowner;
            schema = get_namespace_name(RelationGetNamespace(opened));
            relation_close(opened, NoLock);
        }
    });
    if (schema == nullptr) {
        return Datum{};  // idempotency_install creates the table, with the values of ALTER DATABASE
    }
    const pg::Spi spi;
    const pg::AsOwner as_owner(owner);
    static pg::Statement remove("DELETE FROM %s.idempotency_settings WHERE name = $1");
    static pg::Statement store(
        "INSERT INTO %s.idempotency_settings VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = $2");
    if (arguments.is_null(1)) {
        remove.execute(schema, {name}, pg::Sees::now);
    } else {
        store.execute(schema, {name, {TEXTOID, arguments.datum(1)}}, pg::Sees::now);
    }
    return Datum{};
}
