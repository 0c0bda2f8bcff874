-- Checks that no request in steps has been unfinished for long.
WITH {installed}
SELECT CASE requests WHEN 0 THEN 'ok' ELSE 'warning' END,
  CASE requests WHEN 0 THEN 'no request in steps has been unfinished for long' ELSE format(
    'unfinished requests in steps: %s, the oldest from %s ago; the first expires at %s',
    requests, date_trunc('second', oldest_age), date_trunc('second', first_expiry)) END,
  CASE WHEN requests > 0 THEN format(
    E'-- Check what each request has done after its last step, and have its client retry.\n'
    'SELECT * FROM %I.idempotency_unfinished_requests();', nspname) END
FROM installed, {schema}.idempotency_unfinished_stats()
