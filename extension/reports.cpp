// idempotency_lookup, idempotency_open_cases and idempotency_stored_secrets, which report on the keys to roles that may
// not read the table. Each runs a function that both installations share, with the privileges of the table's owner.
// SECURITY DEFINER would run it as a superuser, and even a read of the table can run code of that owner.
#include <string>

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

/// Returns the rows of a statement that runs as the owner of the table of keys. No policy applies, even a forced one.
/// @param run gets the quoted schema and the table, and runs the statement
template <typename Run>
Datum report(FunctionCallInfo fcinfo, Run run) {
    const OwnedTable table = lock_owned_table(schema_of(fcinfo->flinfo->fn_oid), AccessShareLock);
    const std::string schema = pg::call([&] { return quote_identifier(table.schema); });
    const pg::Spi spi;
    const pg::AsOwner as_owner(table.owner, SECURITY_NOFORCE_RLS);
    run(schema, pg::Parameter(REGCLASSOID, ObjectIdGetDatum(table.id)));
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
    return report(fcinfo, [&](const std::string& schema, const pg::Parameter& keys) {
        pg::execute("SELECT * FROM " + schema + ".idempotency_read_request($1, " + schema +
                        ".idempotency_silent_since(), $2, $3, $4, $5)",
                    {keys, argument(fcinfo, 0, TEXTOID), argument(fcinfo, 1, TEXTOID), argument(fcinfo, 2, TEXTOID),
                     argument(fcinfo, 3, BOOLOID)});
    });
}

PG_ENTRY(idempotency_open_cases, RECORDOID) {
    return idempotency::report(fcinfo, [](const std::string& schema, const pg::Parameter& keys) {
        pg::execute(
            "SELECT * FROM " + schema + ".idempotency_count_open_cases($1, " + schema + ".idempotency_silent_since())",
            {keys});
    });
}

PG_ENTRY(idempotency_stored_secrets, RECORDOID, INT4OID) {
    using namespace idempotency;
    return report(fcinfo, [&](const std::string& schema, const pg::Parameter& keys) {
        pg::execute("SELECT * FROM " + schema + ".idempotency_search_secrets($1, $2)",
                    {keys, argument(fcinfo, 0, INT4OID)});
    });
}
