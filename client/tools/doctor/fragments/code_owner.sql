-- The owner of what the doctor and the job call, if that is no superuser. An overload beside a
-- superuser's routine does not count, because exact argument types avoid it.
code AS (
  SELECT o.oid, o.name, o.owner, r.rolsuper
  FROM (
    SELECT oid, proname, pronamespace, proowner FROM pg_proc
    UNION ALL
    SELECT oid, relname, relnamespace, relowner FROM pg_class) AS o (oid, name, schema, owner)
  JOIN installed AS n ON n.oid = o.schema JOIN pg_roles AS r ON r.oid = o.owner
  WHERE o.name IN ('idempotency_setting', 'idempotency_key', 'idempotency_stats',
    'idempotency_waiting',
    'idempotency_open_cases', 'idempotency_stored_secrets', 'idempotency_cleanup')
), code_owner AS (
  SELECT owner::regrole AS name
  FROM code
  WHERE name NOT IN (SELECT name FROM code WHERE rolsuper)
  ORDER BY oid
  LIMIT 1
)
