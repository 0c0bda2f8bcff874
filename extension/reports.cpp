// The reports, such as idempotency_lookup and idempotency_open_cases. Their callers need no privilege on
// idempotency_keys, because each report switches to the table's owner. It then calls an SQL function that the SQL-only
// installation uses too. SECURITY DEFINER would be unsafe: it would run as a superuser, and even a read of the table
// can run code that the table's owner has written. An update makes the same switch.
#include <array>
#include <optional>
#include <string>

#include "keys/key_table.hpp"
#include "pg/as_owner.hpp"
#include "settings.hpp"

namespace idempotency {
namespace {

/// Finds the function with exactly these argument types in the schema of `report`. That is our own function, because
/// nobody can drop a member of an extension. The schema's name plays no part, because the schema's owner can give it
/// to another schema at any moment. May raise a server error.
Oid function_beside(Oid report, const char* name, const oidvector* types) {
    const Oid function = GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(name),
                                         PointerGetDatum(types), ObjectIdGetDatum(get_func_namespace(report)));
    if (!OidIsValid(function)) {
        ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function %s of pg_idempotency is missing", name),
                        errhint("If you have renamed or moved that function, undo the change.")));
    }
    return function;
}

/// Calls one of our PL/pgSQL functions, which puts its rows directly into the result of the calling function.
/// PL/pgSQL checks that the rows have the types of that result. May raise a server error.
template <std::size_t count>
void return_rows_of(FunctionCallInfo fcinfo, const char* name, const std::array<pg::Parameter, count>& arguments) {
    LOCAL_FCINFO(call, count);
    std::array<Oid, count> types{};
    for (std::size_t i = 0; i < count; ++i) {
        types[i] = arguments[i].type;
        call->args[i] = {arguments[i].value.value_or(Datum{}), !arguments[i].value};
    }
    FmgrInfo function{};
    fmgr_info(function_beside(fcinfo->flinfo->fn_oid, name, buildoidvector(types.data(), count)), &function);
    InitFunctionCallInfoData(*call, &function, count, DEFAULT_COLLATION_OID, nullptr, fcinfo->resultinfo);
    (void)FunctionCallInvoke(call);
}

/// Runs a function as the owner of idempotency_keys, and returns its rows. Row-level security does not apply, even
/// with FORCE ROW LEVEL SECURITY.
/// @param name of the function, which gets the table, followed by `arguments`
template <typename... Parameter>
Datum report(FunctionCallInfo fcinfo, const char* name, const Parameter&... arguments) {
    const OwnedTable table = lock_owned_table(schema_of(fcinfo->flinfo->fn_oid), AccessShareLock);
    const std::array all{pg::Parameter(REGCLASSOID, ObjectIdGetDatum(table.id)), arguments...};
    const pg::AsOwner as_owner(table.owner, SECURITY_NOFORCE_RLS);
    pg::call([&] { return_rows_of(fcinfo, name, all); });
    return Datum{};
}

pg::Parameter argument(FunctionCallInfo fcinfo, int index, Oid type) {
    const pg::Arguments arguments(fcinfo);
    return {type, arguments.is_null(index) ? std::nullopt : std::optional(arguments.datum(index))};
}

/// An attempt that began at this time or earlier no longer counts as running.
pg::Parameter silent_since() {
    return {TIMESTAMPTZOID, TimestampTzGetDatum(GetCurrentTimestamp() - settings::takeover_after())};
}

}  // namespace
}  // namespace idempotency

PG_ENTRY(idempotency_lookup, RECORDOID, TEXTOID, TEXTOID, TEXTOID, BOOLOID) {
    using namespace idempotency;
    return report(fcinfo, "idempotency_read_request", silent_since(), argument(fcinfo, 0, TEXTOID),
                  argument(fcinfo, 1, TEXTOID), argument(fcinfo, 2, TEXTOID), argument(fcinfo, 3, BOOLOID));
}

PG_ENTRY(idempotency_open_cases, RECORDOID) {
    using namespace idempotency;
    return report(fcinfo, "idempotency_count_open_cases", silent_since());
}

PG_ENTRY(idempotency_unfinished_stats, RECORDOID) {
    using namespace idempotency;
    return report(fcinfo, "idempotency_count_unfinished", silent_since());
}

PG_ENTRY(idempotency_stored_secrets, RECORDOID, INT4OID) {
    using namespace idempotency;
    return report(fcinfo, "idempotency_search_secrets", argument(fcinfo, 0, INT4OID));
}

// Unlike with SET ROLE, the owner's code cannot switch back to the caller, or leave work for the caller's COMMIT.
PG_ENTRY(idempotency_run_as_owner, INT8OID, REGCLASSOID, TEXTOID) {
    const pg::Arguments arguments(fcinfo);
    const std::string statement(arguments.bytes(1, "statement"));
    const Oid table = DatumGetObjectId(arguments.datum(0));
    const Oid owner = pg::call([&] {
        Relation opened = table_open(table, AccessShareLock);  // which keeps the owner until the transaction ends
        const Oid found = opened->rd_rel->relowner;
        table_close(opened, NoLock);
        return has_privs_of_role(GetUserId(), found) ? found : InvalidOid;
    });
    if (!OidIsValid(owner)) {
        pg::fail(ERRCODE_INSUFFICIENT_PRIVILEGE, "must be the owner of the table",
                 "The statement would run with the privileges of that owner.", "Run this as the owner or a superuser.");
    }
    const pg::Spi spi;
    const pg::AsOwner as_owner(owner, SECURITY_NOFORCE_RLS);
    return Int64GetDatum(static_cast<int64>(pg::execute(statement)));
}
