-- The schema of the extension, or of the SQL-only installation. A hardened database hides
-- pg_extension, so we ask which schema the extension depends on.
installed AS (
  SELECT n.oid, n.nspname, extension.schema IS NULL AS portable
  FROM pg_namespace AS n, (
    SELECT min(refobjid)
    FROM pg_depend
    WHERE classid = 'pg_extension'::regclass AND refclassid = 'pg_namespace'::regclass
    AND (pg_identify_object(classid, objid, 0)).identity = 'pg_idempotency') AS extension (schema)
  WHERE n.oid = coalesce(extension.schema, (
    SELECT min(pronamespace)
    FROM pg_proc
    WHERE proname = 'idempotency_check_completed' AND prosrc LIKE '%IK002%'))
)
