// Checks of what the table of keys holds: unknown outcomes that wait for a person, and secrets in responses.
// Read by examine.cpp.
#include "check.hpp"
#include "doctor_sql.hpp"

namespace doctor {

std::vector<Check> stored_keys_checks() {
    return {
        {.name = "open_cases",
         .about = "no request has an unknown outcome",
         .needs = Needs::reports,
         .in_schema = true,
         .sql = sql::open_cases,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_open_cases TO {role};"},
        {.name = "secrets",
         .about = "no sampled response seems to hold a secret",
         .needs = Needs::reports,
         .in_schema = true,
         .sql = sql::secrets,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_stored_secrets TO {role};"},
    };
}

}  // namespace doctor
