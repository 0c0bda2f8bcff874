-- Checks that no request has an unknown outcome.
WITH {installed}
SELECT CASE cases WHEN 0 THEN 'ok' ELSE 'warning' END,
  CASE cases WHEN 0 THEN 'no request has an unknown outcome' ELSE format(
    'requests with an unknown outcome: %s, the oldest %s ago%s',
    cases, date_trunc('second', oldest_age),
    '; the first of their keys expires at ' || date_trunc('second', first_expiry)
      || ', after which a retry runs again') END,
  CASE WHEN cases > 0 THEN format(
    E'-- Check what each request has done. Then call idempotency_resolve or idempotency_release.\n'
    'SELECT * FROM %I.idempotency_unknown_outcomes();', nspname) END
FROM installed, {schema}.idempotency_open_cases()
