-- Revokes TRIGGER and REFERENCES, which default privileges may have granted, on the tables that the
-- migration for partitions has just created. It does not call idempotency_install_revoke, because
-- that migration runs before the extension is updated.
SET LOCAL search_path = pg_catalog, pg_temp;
DO $$
DECLARE
  held record;
BEGIN
  FOR held IN
    SELECT DISTINCT oid::regclass AS name,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
    FROM pg_class, aclexplode(relacl)
    WHERE relnamespace = current_setting('idempotency_migrate.home')::regnamespace
    AND relname IN ('idempotency_keys', 'idempotency_keys_default')
    AND grantee <> relowner
  LOOP
    EXECUTE format('REVOKE TRIGGER, REFERENCES ON %s FROM %s', held.name, held.role);
  END LOOP;
END
$$;
