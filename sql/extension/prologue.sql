-- The start of the extension's script, which installs the extension and also updates it from every
-- earlier version.
\echo Use "CREATE EXTENSION pg_idempotency" to load this file. \quit

-- Other roles may be able to create functions in our schema, and those must not capture a call.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A routine that exists already keeps its privileges. Another GRANT or REVOKE would undo the
-- operator's own. PostgreSQL would also take the operator's grants for those of the extension, so
-- pg_dump would leave them out.
SELECT set_config('idempotency_migrate.keep_privileges', ARRAY(
  SELECT oid FROM pg_proc WHERE starts_with(proname, 'idempotency_')
  UNION ALL
  SELECT oid FROM pg_class WHERE relname = 'idempotency_waiting')::text, true);

-- The names of the routines that the extension has had so far. A new installation has none.
SELECT set_config('idempotency_migrate.known', ARRAY(
  SELECT proname
  FROM pg_extension AS e
  JOIN pg_depend ON (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')
  JOIN pg_proc AS p ON (p.tableoid, p.oid) = (classid, objid)
  WHERE extname = 'pg_idempotency')::text, true);

-- Only epilogue.sql calls this function, and then drops it.
DO $$
BEGIN
  CREATE FUNCTION @extschema@.idempotency_outside_script(statement text)
  RETURNS void
  LANGUAGE c VOLATILE STRICT PARALLEL UNSAFE
  AS 'MODULE_PATHNAME', 'idempotency_outside_script';
EXCEPTION WHEN undefined_function THEN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = 'this session still has the library of an earlier version of pg_idempotency',
    DETAIL = 'A session keeps the library that it has loaded.',
    HINT = 'Connect again. If shared_preload_libraries names pg_idempotency, restart the server.';
END
$$;
