-- The start of the extension's script, which installs the extension and also updates it from every
-- earlier version.
\echo Use "CREATE EXTENSION pg_idempotency" to load this file. \quit

-- Other roles may be able to create functions in our schema, and those must not capture a call.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A routine that exists already keeps its privileges. Another GRANT or REVOKE would undo the
-- operator's own. PostgreSQL would also take the operator's grants for those of the extension, so
-- pg_dump would leave them out.
SELECT set_config('idempotency_migrate.keep_privileges', ARRAY(
  SELECT oid FROM pg_proc WHERE starts_with(proname, 'idempotency_'))::text, true);
