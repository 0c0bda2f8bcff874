-- The owner of what the doctor and the job call, if that is no superuser. An overload beside a
-- superuser's routine does not count, because exact argument types avoid it. Neither does a routine
-- that runs as idempotency_owner, whoever calls it.
code AS (
  SELECT o.oid, o.name, o.owner,
    r.rolsuper OR r.rolname = 'idempotency_owner' AND o.runs_as_owner AS is_safe
  FROM (
    SELECT oid, proname, pronamespace, proowner, prosecdef FROM pg_proc
    UNION ALL
    SELECT oid, relname, relnamespace, relowner, false FROM pg_class)
    AS o (oid, name, schema, owner, runs_as_owner)
  JOIN installed AS n ON n.oid = o.schema JOIN pg_roles AS r ON r.oid = o.owner
  WHERE o.name IN ('idempotency_setting', 'idempotency_key', 'idempotency_stats',
    'idempotency_waiting', 'idempotency_install_purposes', 'idempotency_unfinished_stats',
    'idempotency_open_cases', 'idempotency_stored_secrets', 'idempotency_cleanup')
), code_owner AS (
  SELECT owner::regrole AS name
  FROM code
  WHERE name NOT IN (SELECT name FROM code WHERE is_safe)
  ORDER BY oid
  LIMIT 1
)
