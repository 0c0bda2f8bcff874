// Checks of what the table of keys holds: requests that wait for a person, and secrets in responses.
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
        {.name = "unfinished",
         .about = "no request in steps has been unfinished for long",
         .needs = Needs::purposes,
         .in_schema = true,
         .sql = sql::unfinished,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_unfinished_stats TO {role};"},
        {.name = "secrets",
         .about = "no sampled response seems to hold a secret",
         .needs = Needs::reports,
         .in_schema = true,
         .sql = sql::secrets,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_stored_secrets TO {role};"},
    };
}

}  // namespace doctor
