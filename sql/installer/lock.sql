-- Chooses the tables that install/lock.sql locks before the functions are replaced. A request may
-- have begun with the old functions before it waits. If we switch between the extension and the
-- SQL-only installation, such a request fails, and has to run again.
--
-- A superuser's tables will get another owner, and the settings may change. We lock those tables
-- now too, because later a request could hold one of them while it waits for the keys.
DO $$
BEGIN
  PERFORM set_config('idempotency_migrate.tables', ARRAY(
    SELECT c.oid
    FROM pg_class AS c
    JOIN pg_roles AS owner ON owner.oid = relowner
    WHERE current_setting('idempotency_migrate.installed') <> 'none'
    AND current_setting('idempotency_migrate.replace')::boolean
    AND relnamespace = to_regnamespace(current_setting('idempotency_migrate.home'))
    AND (relname = 'idempotency_keys'
      OR relname = 'idempotency_settings' AND pg_has_role(relowner, 'USAGE')
      OR rolsuper AND current_setting('is_superuser')::boolean
        AND c.oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
    ORDER BY relname)::text, true);
END
$$;
