-- Checks who may use the keys and the restricted routines.
--
-- This asks the catalog what each role may do, so the result does not depend on who runs the
-- doctor. A service is a role that was granted both INSERT on the keys and a routine for services.
WITH {key_table}, routine AS (
  -- An overload of the application has another owner.
  SELECT p.oid, list.purpose, coalesce(p.proacl, acldefault('f', p.proowner)) AS acl, p.proowner
  FROM installed AS n, key_table AS t, {schema}.idempotency_install_purposes() AS list
  JOIN pg_proc AS p ON p.proname = list.name
  WHERE p.pronamespace = n.oid AND p.proowner IN (
    SELECT proowner
    FROM pg_proc
    WHERE pronamespace = n.oid AND proname = 'idempotency_install_purposes'
    UNION ALL
    SELECT t.relowner)
), service AS (
  SELECT grantee AS role
  FROM key_table, aclexplode(relacl)
  WHERE privilege_type = 'INSERT' AND grantee NOT IN (0, relowner)
  INTERSECT
  SELECT grantee
  FROM routine, aclexplode(acl)
  WHERE purpose = 'service' AND grantee <> proowner
), missing AS (
  SELECT role, format('USAGE on the schema %I', nspname) AS privilege
  FROM service, installed AS n
  WHERE NOT has_schema_privilege(role, n.oid, 'USAGE')
  UNION ALL
  SELECT role, format('%s on %s', privilege, t.name)
  FROM service, key_table AS t, unnest('{SELECT, UPDATE, DELETE}'::text[]) AS privilege
  WHERE NOT has_table_privilege(role, t.oid, privilege)
), of_public AS (
  SELECT 'critical' AS status, 'TABLE ' || t.name AS label, privilege_type
  FROM key_table AS t, aclexplode(nullif(t.relacl || ARRAY(
    SELECT unnest(attacl) FROM pg_attribute WHERE attrelid = t.oid AND attacl IS NOT NULL), '{}'))
  WHERE grantee = 0
  UNION
  SELECT 'warning', 'ROUTINE ' || oid::regprocedure, privilege_type
  FROM routine, aclexplode(acl)
  WHERE grantee = 0
), readers AS (
  -- also those that first have to SET ROLE. Asking pg_has_role about each pair is too slow for
  -- thousands of roles.
  SELECT 'logins that can read the responses, besides superusers: '
    || coalesce(string_agg(quote_ident(rolname), ', ' ORDER BY rolname), 'none') AS list
  FROM pg_roles
  WHERE rolcanlogin AND NOT rolsuper AND has_database_privilege(oid, current_database(), 'CONNECT')
  AND oid IN (
    WITH RECURSIVE membership (role, member) AS (
      SELECT roleid, member FROM pg_auth_members
      UNION ALL
      SELECT 'pg_database_owner'::regrole, datdba
      FROM pg_database
      WHERE datname = current_database()
    ), reader (role) AS (
      SELECT r.oid
      FROM key_table AS t
      JOIN pg_attribute ON attrelid = t.oid AND attname = 'response_body', pg_roles AS r
      WHERE has_column_privilege(r.oid, t.oid, attnum, 'SELECT')
      UNION
      SELECT member FROM reader JOIN membership USING (role))
    TABLE reader)
)
SELECT 'ok', 'PUBLIC has no access; ' || list, ''
FROM readers
UNION ALL
-- Each installation grants something on the table.
SELECT 'critical',
  format('%s has no grants at all, as after a restore with --no-acl', name),
  format(
    E'-- Afterwards, call idempotency_grant for your service and your job: '
    'see docs/operating.md#access.\n'
    'SELECT %I.idempotency_install();', schema)
FROM key_table
WHERE relacl IS NULL
UNION ALL
SELECT 'critical',
  format('%s lacks %s', role::regrole, string_agg(privilege, ', ' ORDER BY privilege)),
  format('SELECT %I.idempotency_grant(%L::regrole, ''service''::text);', schema, role::regrole)
FROM missing, key_table
GROUP BY role, schema
UNION ALL
SELECT status,
  format('PUBLIC has %s on %s', string_agg(privilege_type, ', ' ORDER BY privilege_type), label),
  format(
    E'-- A role that uses it needs its own grant after this: see docs/operating.md#access.\n'
    'REVOKE ALL ON %s FROM PUBLIC;', label)
FROM of_public
GROUP BY status, label
