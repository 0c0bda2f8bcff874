// Checks of what the table of keys holds: unknown outcomes that wait for a person, and secrets in responses.
// Read by examine.cpp.
#include "check.hpp"

namespace doctor {
namespace {

constexpr std::string_view open_cases_sql = R"(
WITH {installed}
SELECT CASE cases WHEN 0 THEN 'ok' ELSE 'warning' END,
  CASE cases WHEN 0 THEN 'no request has an unknown outcome' ELSE format(
    'requests with an unknown outcome: %s, the oldest %s ago; the first of their keys expires at %s, after which a retry runs again',
    cases, date_trunc('second', oldest_age), date_trunc('second', first_expiry)) END,
  CASE WHEN cases > 0 THEN format(
    E'-- Check what each request has done. Then call idempotency_resolve or idempotency_release.\n'
    'SELECT * FROM %I.idempotency_unknown_outcomes();', nspname) END
FROM installed, {schema}.idempotency_open_cases())";

// The row without an action says how many responses were read, and after a semicolon, if the table was too large to
// search. A suspicious name alone is only a note, because routes such as a password change return no secret.
constexpr std::string_view secrets_sql = R"(
WITH {installed}, found AS (
  SELECT action, string_agg(reason, ', ') AS reasons, max(responses) AS responses,
    bool_and(reason = 'the name of the action') AS is_note
  FROM {schema}.idempotency_stored_secrets(20000) GROUP BY action)
SELECT 'ok', format('no sign of a secret in a sample of %s responses, but the check can miss secrets%s%s', responses,
  substring(reasons FROM '; .*'),
  (SELECT '; note: only the name suggests a secret in ' || string_agg(action, ', ' ORDER BY action)
   FROM found WHERE is_note)), ''
FROM found WHERE action IS NULL
UNION ALL
SELECT 'warning', format('the stored keys of %s may hold a secret: %s', action, reasons), format(
  E'-- If no route has a secret, use --skip secrets. Otherwise set one_time_secret for this route,\n'
  '-- or keep the token out of its path. Then remove what is stored, which cannot be undone:\n'
  'SELECT %I.idempotency_remove_secrets(%L);', nspname, action)
FROM installed, found WHERE action IS NOT NULL AND NOT is_note)";

}  // namespace

std::vector<Check> stored_keys_checks() {
    return {
        {.name = "open_cases",
         .about = "no request has an unknown outcome",
         .needs = Needs::reports,
         .in_schema = true,
         .sql = open_cases_sql,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_open_cases TO {role};"},
        {.name = "secrets",
         .about = "no sampled response seems to hold a secret",
         .needs = Needs::reports,
         .in_schema = true,
         .sql = secrets_sql,
         .rights = "GRANT EXECUTE ON FUNCTION {schema}.idempotency_stored_secrets TO {role};"},
    };
}

}  // namespace doctor
