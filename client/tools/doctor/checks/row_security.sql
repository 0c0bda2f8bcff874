-- Checks that row-level security policies, if enabled, give the right access.
--
-- The table's owner counts as the service if no other role can be. Only the owner can try its
-- policies, as the SQL-only cleanup does. So this reads their text, and reports what surely hides
-- the keys.
WITH {key_table}, guarded AS (
  SELECT t.oid, t.name, t.relowner, t.relacl, c.relforcerowsecurity AS is_forced
  FROM key_table AS t
  JOIN pg_class AS c USING (oid)
  WHERE t.relrowsecurity
), writer AS (
  SELECT r.rolname, pg_has_role(r.oid, t.relowner, 'USAGE') AS is_owner
  FROM guarded AS t, pg_roles AS r
  WHERE r.rolcanlogin AND NOT r.rolsuper AND has_table_privilege(r.oid, t.oid, 'INSERT')
), cleanup AS (  -- only the extension can pass a forced policy
  SELECT format('CREATE POLICY expired_keys ON %s TO %I USING (expires_at < now());', t.name,
    owner.rolname) AS missing_policy
  FROM installed AS n, guarded AS t JOIN pg_roles AS owner ON owner.oid = t.relowner
  WHERE n.portable AND NOT owner.rolsuper AND NOT owner.rolbypassrls AND (
    SELECT count(DISTINCT command) < 3
    FROM pg_policy
    JOIN unnest('{r, w, d}'::"char"[]) AS command ON polcmd IN (command, '*'),
      pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = t.oid AND polpermissive
    AND (condition NOT LIKE '%principal_id%' OR condition LIKE '% OR %')
    AND EXISTS (
      SELECT FROM unnest(polroles) AS role
      WHERE role = 0 OR pg_has_role(owner.oid, role, 'USAGE')))
), blind_owner AS (  -- idempotency_mark in sql/portable/own_commits.sql has the same rule
  SELECT owner.rolname
  FROM installed AS n, guarded AS t
  JOIN pg_roles AS owner ON owner.oid = t.relowner
  WHERE n.portable AND t.is_forced AND NOT owner.rolsuper AND NOT owner.rolbypassrls
  AND NOT EXISTS (
    SELECT FROM pg_policy, unnest(polroles) AS role, pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = t.oid AND polpermissive AND polcmd IN ('w', '*')
    AND (role = 0 OR pg_has_role(owner.oid, role, 'USAGE'))
    AND (condition NOT LIKE '%expires_at%' OR condition LIKE '%principal_id%'))
), policy_role AS (
  SELECT role
  FROM guarded AS t JOIN pg_policy ON polrelid = t.oid, unnest(polroles) AS role
  WHERE polpermissive
), blind_service AS (
  -- A policy for a member counts too. The database's owner has access even if it is no service.
  SELECT r.rolname
  FROM guarded AS t, aclexplode(t.relacl) JOIN pg_roles AS r ON r.oid = grantee
  WHERE privilege_type = 'INSERT' AND r.oid <> t.relowner AND NOT r.rolsuper AND NOT r.rolbypassrls
  AND (r.rolname <> 'pg_database_owner' OR NOT EXISTS (TABLE policy_role))
  AND NOT EXISTS (
    SELECT FROM policy_role
    WHERE role IN (0, r.oid) OR pg_has_role(r.oid, role, 'USAGE')
    OR pg_has_role(role, r.oid, 'USAGE'))
), own_keys AS (  -- the policy of the manual
  SELECT CASE WHEN EXISTS (SELECT FROM pg_policy WHERE polrelid = t.oid AND polname = 'own_keys')
    THEN format('ALTER POLICY own_keys ON %s TO PUBLIC;', t.name)
    ELSE format(
      'CREATE POLICY own_keys ON %s USING (principal_id = '
      'nullif(current_setting(''app.principal'', true), '''')::uuid);', t.name) END AS for_all
  FROM guarded AS t
)
SELECT 'ok', CASE WHEN relrowsecurity THEN 'on, with a policy for each service' ELSE 'off' END,
  ''
FROM key_table
UNION ALL
SELECT 'critical',
  'forced row-level security hides the expired keys from the cleanup, '
  'so responses are never deleted',
  missing_policy
FROM guarded, cleanup WHERE is_forced
UNION ALL
SELECT 'critical',
  format(
    'forced row-level security hides the keys from their owner %I, '
    'so handlers in own-commits mode cannot write',
    rolname),
  for_all
FROM blind_owner, own_keys
UNION ALL
SELECT 'warning',
  format('the policies have no effect on %I, because it has the privileges of the table''s owner',
    rolname),
  E'-- Give your service a role that does not own the table, or force the policies: '
  'see docs/operating.md#row-level-security.\n'
  '-- Forcing them breaks the owner''s pg_dump. In an SQL-only installation, '
  'the cleanup and the reports then need policies too.'
FROM guarded AS t, writer
WHERE NOT is_forced AND is_owner AND NOT EXISTS (SELECT FROM writer WHERE NOT is_owner)
UNION ALL
SELECT 'critical',
  format(
    'row-level security is on, and no policy lets %s see a row: idempotency_begin raises 42501',
    string_agg(DISTINCT quote_ident(rolname), ', ')),
  for_all
FROM blind_service, own_keys
GROUP BY for_all
