// The reports idempotency_lookup, idempotency_open_cases and idempotency_stored_secrets. Their callers need no
// privilege on idempotency_keys, because each report switches to the table's owner. It then calls an SQL function that
// the SQL-only installation uses too. SECURITY DEFINER would be unsafe: it would run as a superuser, and even a read of
// the table can run code that the table's owner has written.
#include <optional>

#include "key_table.hpp"
#include "pg/as_owner.hpp"

namespace idempotency {
namespace {

/// Makes the rows of the last statement the result of the calling function. May raise a server error.
void return_rows(FunctionCallInfo fcinfo) {
    InitMaterializedSRF(fcinfo, 0);
    const auto* const result = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
    // This raises an error unless the rows have the declared types.
    (void)build_attrmap_by_position(SPI_tuptable->tupdesc, result->setDesc, "the SQL of pg_idempotency has changed");
    for (std::uint64_t row = 0; row < SPI_processed; ++row) {
        tuplestore_puttuple(result->setResult, SPI_tuptable->vals[row]);
    }
}

/// Runs a statement as the owner of idempotency_keys, and returns its rows. Row-level security does not apply, even
/// with FORCE ROW LEVEL SECURITY.
/// @param statement gets the table as $1, followed by `arguments`
template <typename... Parameter>
Datum report(FunctionCallInfo fcinfo, pg::Statement& statement, const Parameter&... arguments) {
    const OwnedTable table = lock_owned_table(schema_of(fcinfo->flinfo->fn_oid), AccessShareLock);
    const pg::Spi spi;
    const pg::AsOwner as_owner(table.owner, SECURITY_NOFORCE_RLS);
    statement.execute(table.schema, {{REGCLASSOID, ObjectIdGetDatum(table.id)}, arguments...}, pg::Sees::now);
    pg::call([&] { return_rows(fcinfo); });
    return Datum{};
}

pg::Parameter argument(FunctionCallInfo fcinfo, int index, Oid type) {
    const pg::Arguments arguments(fcinfo);
    return {type, arguments.is_null(index) ? std::nullopt : std::optional(arguments.datum(index))};
}

}  // namespace
}  // namespace idempotency

PG_ENTRY(idempotency_lookup, RECORDOID, TEXTOID, TEXTOID, TEXTOID, BOOLOID) {
    using namespace idempotency;
    static pg::Statement read(
        "SELECT * FROM %1$s.idempotency_read_request($1, %1$s.idempotency_silent_since(), $2, $3, $4, $5)");
    return report(fcinfo, read, argument(fcinfo, 0, TEXTOID), argument(fcinfo, 1, TEXTOID),
                  argument(fcinfo, 2, TEXTOID), argument(fcinfo, 3, BOOLOID));
}

PG_ENTRY(idempotency_open_cases, RECORDOID) {
    static pg::Statement count("SELECT * FROM %1$s.idempotency_count_open_cases($1, %1$s.idempotency_silent_since())");
    return idempotency::report(fcinfo, count);
}

PG_ENTRY(idempotency_stored_secrets, RECORDOID, INT4OID) {
    using namespace idempotency;
    static pg::Statement search("SELECT * FROM %s.idempotency_search_secrets($1, $2)");
    return report(fcinfo, search, argument(fcinfo, 0, INT4OID));
}
