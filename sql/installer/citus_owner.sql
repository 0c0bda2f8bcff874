-- Citus connects to its nodes as the owner of a table, so there idempotency_owner needs a login.
SET LOCAL search_path = pg_catalog, pg_temp;
DO $$
DECLARE
  owner regrole := to_regrole('idempotency_owner');
BEGIN
  IF NOT current_setting('is_superuser')::boolean
    OR NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'citus')
  THEN
    RETURN;
  ELSIF owner IS NULL THEN
    CREATE ROLE idempotency_owner LOGIN;
  -- A role that has another purpose stays as it is, and idempotency_install refuses it.
  ELSIF EXISTS (SELECT FROM pg_roles WHERE oid = owner AND NOT rolcanlogin AND NOT rolsuper)
    AND NOT EXISTS (SELECT FROM pg_auth_members WHERE owner IN (roleid, member))
  THEN
    ALTER ROLE idempotency_owner LOGIN;
  END IF;
END
$$;
