-- Step 2 of setup, before the installer: a restore without privileges lets PUBLIC call every
-- function of the SQL-only installation. We remove the comment that names the installed build, so
-- that the installer replaces the functions, and thereby revokes that privilege again.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
BEGIN
  IF current_setting('idempotency_migrate.installed') = 'portable' AND EXISTS (
    SELECT FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_cleanup(integer)') AND proacl IS NULL)
    AND to_regprocedure(home || '.idempotency_version()') IS NOT NULL
  THEN
    EXECUTE format('COMMENT ON FUNCTION %s.idempotency_version() IS NULL', home);
  END IF;
END
$$;
