-- The schema of the extension, or of the SQL-only installation.
installed AS (
  SELECT n.oid, n.nspname, e.oid IS NULL AS portable
  FROM pg_namespace AS n LEFT JOIN pg_extension AS e ON e.extname = 'pg_idempotency'
  WHERE n.oid = coalesce(e.extnamespace, (
    SELECT min(pronamespace)
    FROM pg_proc
    WHERE proname = 'idempotency_check_completed' AND prosrc LIKE '%IK002%'))
)
