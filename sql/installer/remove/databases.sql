-- Step 5 of remove: if nothing depends on idempotency_owner, prints the oid of each database that
-- could have the extension nevertheless.
SELECT d.oid
FROM pg_database AS d, to_regrole('idempotency_owner') AS owner
WHERE datallowconn AND owner IS NOT NULL AND current_setting('is_superuser')::boolean
AND NOT EXISTS (
  SELECT FROM pg_shdepend WHERE refobjid = owner AND refclassid = 'pg_authid'::regclass)
AND NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = owner);
