// Checks of what is going on: who waits, and who holds a key for too long.
// Read by examine.cpp.
#include "check.hpp"
#include "doctor_sql.hpp"

namespace doctor {

std::vector<Check> running_checks(std::chrono::seconds patience) {
    const idempotency::Parameter longest = std::to_string(patience.count()) + " seconds";
    return {
        {.name = "waiting",
         .about = "no retry waits for long",
         .needs = Needs::table,
         .in_schema = true,
         .sql = sql::waiting,
         .parameters = {longest},
         .rights = "GRANT SELECT ON {schema}.idempotency_waiting TO {role};"},
        {.name = "idle_holder",
         .about = "no session holds a key while idle in a transaction for long",
         .needs = Needs::extension,
         .sql = sql::idle_holder,
         .parameters = {longest}},
        {.name = "prepared",
         .about = "no prepared transaction holds a key",
         .needs = Needs::extension,
         .sql = sql::prepared,
         .sql_with_workers = sql::prepared_with_workers,
         .parameters = {longest}},
        {.name = "multixacts",
         .about = "concurrent requests of one principal do not use up the multixact members",
         .needs = Needs::extension,
         .sql = sql::multixacts,
         .rights = "-- This needs a superuser. On a managed server, pass --skip multixacts.\n"
                   "GRANT EXECUTE ON FUNCTION pg_ls_dir(text) TO {role};"},
    };
}

}  // namespace doctor
