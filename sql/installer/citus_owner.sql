-- Citus connects to its nodes as the owner of a table, so there idempotency_owner needs a login.
SET LOCAL search_path = pg_catalog, pg_temp;
DO $$
DECLARE
  owner regrole := to_regrole('idempotency_owner');
BEGIN
  IF NOT current_setting('is_superuser')::boolean
    OR to_regclass('pg_catalog.pg_dist_partition') IS NULL
  THEN
    RETURN;
  ELSIF owner IS NULL THEN
    CREATE ROLE idempotency_owner;
  ELSIF EXISTS (SELECT FROM pg_auth_members WHERE owner IN (roleid, member))
    OR (SELECT rolsuper OR rolcreaterole OR rolreplication FROM pg_roles WHERE oid = owner)
  THEN
    RETURN; -- the role has another purpose, so idempotency_install refuses it
  END IF;
  -- The grant comes first, because it also brings a role from before Citus to the workers.
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO idempotency_owner', current_database());
  ALTER ROLE idempotency_owner LOGIN;
END
$$;
