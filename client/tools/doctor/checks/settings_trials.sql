-- Lists a statement for each stored setting. If that statement fails, its row is a finding of the
-- check named settings.
--
-- The functions judge the values. Where idempotency_setting is missing, the library refuses to set
-- a wrong one.
WITH {installed}, {stored_setting}, kind AS (
  SELECT portable, nspname,
    to_regprocedure(format('%I.idempotency_setting(text)', nspname)) IS NOT NULL AS has_function,
    '{key_ttl,key_format,wait_timeout,response_limit,reuse_status,error_url}'::text[]
      || ARRAY(
        SELECT 'bookkeeping_tables'::text
        WHERE to_regproc(format('%I.idempotency_wrote_only', nspname)) IS NOT NULL) AS of_requests
  FROM installed
)
SELECT CASE WHEN substr(name, 13) = ANY (of_requests) THEN 'critical' ELSE 'warning' END,
  'set for ' || scope, format('ALTER %s RESET %s;', scope, name),
  format('SELECT %s FROM set_config(%L, %L, true)',
    CASE WHEN has_function
      THEN format('%I.idempotency_setting(%L::text)', nspname, substr(name, 13)) END,
    name, value)
FROM stored, kind
WHERE name LIKE 'idempotency.%' AND (portable OR name IN (SELECT s.name FROM pg_settings AS s))
UNION ALL
SELECT status, 'in new sessions', '',
  format('SELECT %I.idempotency_setting(name) FROM unnest(%L::text[]) AS name', nspname,
  ARRAY(
    SELECT name
    FROM unnest(names) AS name
    WHERE 'idempotency.' || name NOT IN (SELECT s.name FROM stored AS s)))
FROM kind,
  LATERAL (VALUES ('critical', of_requests),
    ('warning', '{cleanup_interval,cleanup_batch_size}')) AS used (status, names)
WHERE has_function
