-- Checks the roles and their privileges.
--
-- The grants of idempotency_install_grants in sql/install/grants.sql. This asks the catalog what
-- the group roles may do, so the result does not depend on who runs the doctor.
WITH {key_table}, {schema_holder}, granted (role, object, privilege) AS (VALUES
  ('idempotency_app', 'idempotency_keys', 'SELECT'),
  ('idempotency_app', 'idempotency_keys', 'INSERT'),
  ('idempotency_app', 'idempotency_keys', 'UPDATE'),
  ('idempotency_app', 'idempotency_keys', 'DELETE'),
  ('idempotency_app', 'idempotency_begin', 'EXECUTE'),
  ('idempotency_app', 'idempotency_begin_request', 'EXECUTE'),
  ('idempotency_app', 'idempotency_complete', 'EXECUTE'),
  ('idempotency_app', 'idempotency_end_request', 'EXECUTE'),
  ('idempotency_app', 'idempotency_save_final', 'EXECUTE'),
  ('idempotency_app', 'idempotency_key', 'EXECUTE'),
  ('idempotency_app', 'idempotency_fingerprint', 'EXECUTE'),
  ('idempotency_app', 'idempotency_lookup', 'EXECUTE'),
  ('idempotency_app', 'idempotency_resolve', 'EXECUTE'),
  ('idempotency_app', 'idempotency_add_own_principal', 'EXECUTE'),
  ('idempotency_app', 'idempotency_settings', 'SELECT'),
  ('idempotency_worker', 'idempotency_settings', 'SELECT'),
  ('idempotency_worker', 'idempotency_keys', 'SELECT'),
  ('idempotency_worker', 'idempotency_waiting', 'SELECT'),
  ('idempotency_worker', 'idempotency_stats', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_lookup', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_open_cases', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_stored_secrets', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_cleanup', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_delete_expired', 'EXECUTE'),
  ('idempotency_worker', 'idempotency_schedule_cleanup', 'EXECUTE')
), object AS (
  SELECT p.proname AS name, 'ROUTINE ' || p.oid::regprocedure AS label,
    coalesce(p.proacl, acldefault('f', p.proowner)) AS acl
  FROM installed AS n
  JOIN pg_proc AS p ON p.pronamespace = n.oid AND p.proname IN (SELECT object FROM granted)
  UNION ALL
  SELECT c.relname, 'TABLE ' || c.oid::regclass, nullif(c.relacl || ARRAY(
    SELECT unnest(attacl) FROM pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL), '{}')
  FROM key_table, installed AS n JOIN pg_class AS c ON c.relnamespace = n.oid
  WHERE c.relname IN ('idempotency_keys', 'idempotency_waiting')
  OR c.relname = 'idempotency_settings' AND n.portable
), public_routine AS (  -- our other routines, which PUBLIC may call unless the database is hardened
  SELECT p.oid FROM installed AS n JOIN pg_proc AS p ON p.pronamespace = n.oid
  WHERE p.proname NOT IN (SELECT object FROM granted) AND CASE
    WHEN n.portable THEN replace(p.oid::regprocedure::text, quote_ident(n.nspname) || '.', '') IN (
      SELECT string_to_table(split_part(prosrc, '''', 2), E'\n') FROM pg_proc
      WHERE proname = 'idempotency_objects' AND pronamespace = n.oid AND proowner = p.proowner)
    ELSE p.oid IN (
      SELECT objid
      FROM pg_depend
      JOIN pg_extension AS e ON (e.tableoid, e.oid) = (refclassid, refobjid)
      WHERE extname = 'pg_idempotency' AND classid = 'pg_proc'::regclass AND deptype = 'e') END
), service AS (
  SELECT r.oid, r.rolname, has_database_privilege(r.oid, current_database(), 'CONNECT') AS connects,
    pg_has_role(r.oid, m.roleid, 'USAGE') AS inherits
  FROM pg_auth_members AS m JOIN pg_roles AS r ON r.oid = m.member
  WHERE m.roleid = to_regrole('idempotency_app') AND r.rolcanlogin AND NOT r.rolsuper
  AND NOT m.admin_option
), missing AS (
  SELECT g.role, o.label, string_agg(g.privilege, ', ') AS privileges, r.oid IS NULL AS no_role
  FROM granted AS g
  JOIN object AS o ON o.name = g.object
  LEFT JOIN pg_roles AS r ON r.rolname = g.role
  WHERE r.oid IS NULL
  OR NOT CASE WHEN g.privilege = 'EXECUTE'
    THEN has_function_privilege(r.oid, substr(o.label, 9)::regprocedure, 'EXECUTE')
    ELSE has_table_privilege(r.oid, substr(o.label, 7)::regclass, g.privilege) END
  GROUP BY g.role, o.label, r.oid
  UNION ALL
  SELECT r.rolname, format('SCHEMA %I', n.nspname), 'USAGE', false
  FROM installed AS n, pg_roles AS r
  WHERE r.rolname IN (SELECT role FROM granted) AND NOT has_schema_privilege(r.oid, n.oid, 'USAGE')
  UNION ALL
  SELECT r.rolname, 'ROUTINE ' || p.oid::regprocedure, 'EXECUTE', false
  FROM public_routine AS p, pg_roles AS r
  WHERE r.rolname IN (SELECT role FROM granted)
  AND NOT has_function_privilege(r.oid, p.oid, 'EXECUTE')
), our_table AS (  -- sql/install has the same rules for principals and for default privileges
  SELECT c.oid, c.relname, c.relacl, c.relowner, c.relnamespace, c.relrowsecurity
  FROM installed AS n JOIN pg_class AS c ON c.relnamespace = n.oid
  WHERE c.relname IN ('idempotency_keys', 'idempotency_settings')
  OR pg_partition_root(c.oid) IN (SELECT oid FROM key_table)
  OR c.relname = 'principals'
  AND (obj_description(c.oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
    OR c.oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
), stranger AS (
  SELECT r.rolname, t.oid::regclass::text AS label, t.relname,
    NOT t.relrowsecurity
      AND (t.relname <> 'idempotency_settings' OR held.privilege_type <> 'SELECT') AND EXISTS (
      SELECT FROM pg_default_acl, aclexplode(defaclacl) AS given
      WHERE defaclobjtype = 'r' AND defaclnamespace IN (0, t.relnamespace)
      AND (given.grantee, given.privilege_type) = (held.grantee, held.privilege_type)) AS by_default
  FROM our_table AS t, aclexplode(t.relacl) AS held JOIN pg_roles AS r ON r.oid = held.grantee
  WHERE r.oid <> t.relowner
  AND NOT EXISTS (
    SELECT FROM pg_roles AS ours
    WHERE ours.rolname IN (SELECT role FROM granted) AND pg_has_role(r.oid, ours.oid, 'MEMBER'))
), trigger_author AS (
  -- roles that may add a trigger, or that own a function of one. The SQL-only installation has a
  -- trigger of its own.
  SELECT t.oid, grantee AS role, NULL::name AS tgname
  FROM our_table AS t, aclexplode(t.relacl)
  WHERE privilege_type = 'TRIGGER'
  UNION
  SELECT tgrelid, p.proowner, tgname
  FROM installed AS n, pg_trigger AS g
  JOIN pg_depend AS d ON (d.classid, d.objid) = (g.tableoid, g.oid)
  JOIN pg_proc AS p ON (p.tableoid, p.oid) = (d.refclassid, d.refobjid)
  WHERE tgenabled <> 'D'
  AND (n.portable, p.pronamespace, p.proname) <> (true, n.oid, 'idempotency_check_completed')
), lesser_author AS (  -- those that cannot become the table's owner anyway
  SELECT coalesce(nullif(a.role, 0)::regrole::text, 'PUBLIC') AS name, a.tgname,
    t.oid::regclass::text AS label, t.relowner::regrole AS owner
  FROM installed AS n, trigger_author AS a
  JOIN our_table AS t USING (oid)
  JOIN pg_database ON datname = current_database()
  WHERE (n.portable OR t.relname <> 'idempotency_settings') AND NOT EXISTS (
    SELECT FROM pg_roles AS r WHERE (r.rolsuper OR r.oid = t.relowner)
    AND pg_has_role(
      CASE a.role WHEN 'pg_database_owner'::regrole THEN datdba ELSE nullif(a.role, 0) END,
      r.oid, 'MEMBER'))
), cleaner AS (  -- the cleanup has the privileges of the table's owner
  SELECT r.rolname, p.oid::regprocedure::text AS label, EXISTS (
      SELECT FROM pg_default_acl, aclexplode(defaclacl) AS given
      WHERE defaclobjtype = 'f' AND defaclnamespace IN (0, n.oid)
      AND given.grantee = r.oid) AS by_default
  FROM installed AS n
  JOIN pg_proc AS p ON p.pronamespace = n.oid, aclexplode(p.proacl) AS held
  JOIN pg_roles AS r ON r.oid = held.grantee
  WHERE p.proname IN ('idempotency_cleanup', 'idempotency_delete_expired') AND r.oid <> p.proowner
  AND pg_has_role(r.oid, to_regrole('idempotency_worker'), 'MEMBER') IS NOT TRUE
), used AS (
  -- the databases in which a role owns something or has a privilege, which may be CONNECT
  SELECT DISTINCT refobjid AS role, d.datname,
    pg_get_userbyid(refobjid) IN (SELECT role FROM granted) AS is_our_group,
    classid = 'pg_database'::regclass AND deptype = 'a' AS may_be_from_remedy
  FROM pg_shdepend
  JOIN pg_database AS d
    ON d.oid = CASE WHEN classid = 'pg_database'::regclass THEN objid ELSE dbid END
  WHERE refclassid = 'pg_authid'::regclass
), login AS (
  SELECT oid, rolname, rolbypassrls
  FROM pg_roles
  WHERE rolcanlogin AND NOT rolsuper AND has_database_privilege(oid, current_database(), 'CONNECT')
), readers AS (
  -- also those that first have to SET ROLE. Asking pg_has_role about each pair is too slow for
  -- thousands of roles.
  SELECT 'logins that can read the responses, besides superusers: '
    || coalesce(string_agg(quote_ident(rolname), ', ' ORDER BY rolname), 'none') AS list
  FROM login WHERE oid IN (
    WITH RECURSIVE membership (role, member) AS (
      SELECT roleid, member FROM pg_auth_members
      UNION ALL SELECT 'pg_database_owner'::regrole, datdba
      FROM pg_database
      WHERE datname = current_database()
    ), reader (role) AS (
      SELECT r.oid
      FROM key_table AS t
      JOIN pg_attribute ON attrelid = t.oid AND attname = 'response_body', pg_roles AS r
      WHERE has_column_privilege(r.oid, t.oid, attnum, 'SELECT')
      UNION SELECT member FROM reader JOIN membership USING (role))
    TABLE reader)
), outsider AS (  -- services that use another database with pg_idempotency, and not this one
  SELECT l.rolname
  FROM login AS l
  JOIN used ON NOT is_our_group AND pg_has_role(l.oid, used.role, 'MEMBER')
  WHERE pg_has_role(l.oid, to_regrole('idempotency_app'), 'MEMBER') GROUP BY l.rolname
  HAVING bool_and(datname <> current_database())
    AND bool_or(NOT may_be_from_remedy AND datname IN (SELECT datname FROM used WHERE is_our_group))
), failing_dump AS (
  -- with partitions or policies, no grant helps, and the manual demands a backup role
  SELECT format('pg_dump fails for %I, who owns the database but may not read our tables',
    l.rolname) AS found,
    k.schema, string_agg(t.oid::regclass::text, ', ' ORDER BY t.relname) AS tables
  FROM key_table AS k, our_table AS t, pg_database AS d JOIN login AS l ON l.oid = d.datdba
  WHERE d.datname = current_database() AND NOT k.partitioned AND NOT k.relrowsecurity
  AND NOT (has_schema_privilege(l.oid, t.relnamespace, 'USAGE')
    AND has_table_privilege(l.oid, t.oid, 'SELECT'))
  GROUP BY l.rolname, k.schema
), finding (status, found, remedy) AS (
SELECT 'ok',
  concat(
    'idempotency_app and idempotency_worker have the privileges that the migrations grant, '
    'and PUBLIC has none of them',
  '; ' || (SELECT list FROM readers), '; ' || (SELECT found FROM failing_dump),
  '; other roles that can run the cleanup: '
    || (SELECT string_agg(DISTINCT quote_ident(rolname), ', ') FROM cleaner),
  '; other roles with privileges on the keys: ' || string_agg(DISTINCT quote_ident(rolname), ', ')),
  ''
FROM stranger WHERE relname = 'idempotency_keys'
UNION ALL
SELECT 'warning',
  format('default privileges give %I access to %s', rolname, string_agg(DISTINCT label, ', ')),
  format(
    E'-- If your service uses this role, grant it idempotency_app instead. If it makes backups, '
    'first see docs/production.md#backups.\n'
    'REVOKE ALL ON %2$s FROM %1$I;', rolname, string_agg(DISTINCT label, ', '))
FROM stranger WHERE by_default GROUP BY rolname
UNION ALL
SELECT 'warning',
  format('default privileges let %I call %s', rolname, string_agg(DISTINCT label, ', ')),
  format(
    E'-- If that role runs the cleanup, grant it idempotency_worker instead.\n'
    'REVOKE ALL ON ROUTINE %2$s FROM %1$I;',
    rolname, string_agg(DISTINCT label, ', '))
FROM cleaner WHERE by_default GROUP BY rolname
UNION ALL
SELECT 'warning',
  format(
    'new users get a 401 until they have a row in %s: '
    'the table lacks the constraint that identifies it as created by pg_idempotency',
    c.oid::regclass),
  format(
    E'-- If pg_idempotency did create this table:\n'
    'ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency CHECK (true) NOT VALID;',
    c.oid::regclass)
FROM key_table AS t JOIN pg_constraint ON conrelid = t.oid JOIN pg_class AS c ON c.oid = confrelid
WHERE c.relname = 'principals' AND c.relnamespace IN (SELECT oid FROM installed)
AND c.oid NOT IN (SELECT oid FROM our_table)
AND NOT has_table_privilege(to_regrole('idempotency_app'), c.oid, 'INSERT')
AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 1 AND NOT attisdropped)
UNION ALL
SELECT CASE WHEN bool_or(no_role) OR role <> 'idempotency_app' THEN 'warning' ELSE 'critical' END,
  CASE WHEN bool_or(no_role) THEN format('the role %I is missing', role)
    WHEN count(*) > 5
      THEN format('%I lacks %s, and privileges on %s more objects', role,
        min(privileges || ' on ' || label), count(*) - 1)
    ELSE format('%I lacks %s', role,
      string_agg(privileges || ' on ' || label, ', ' ORDER BY label)) END,
  concat_ws(E'\n', CASE WHEN bool_or(no_role) THEN format('CREATE ROLE %I NOLOGIN;', role) END,
    string_agg(format('GRANT %s ON %s TO %I;', privileges, label, role), E'\n' ORDER BY label))
FROM missing GROUP BY role
UNION ALL
SELECT 'warning',
  format(
    '%s controls the schema %I, where a superuser owns our tables, '
    'so it could get its own code run by a superuser',
    h.name, h.nspname),
  format(
    E'-- It keeps its privileges, but can no longer rename or drop the schema, '
    'or revoke earlier grants on it. See docs/upgrading.md#security-notice.\n'
    'ALTER SCHEMA %1$I OWNER TO %2$I;\nGRANT ALL ON SCHEMA %1$I TO %3$s WITH GRANT OPTION;',
    h.nspname, r.rolname, h.nspowner)
FROM schema_holder AS h, our_table AS t JOIN pg_roles AS r ON r.oid = t.relowner
WHERE t.relname = 'idempotency_keys' AND r.rolsuper
UNION ALL
SELECT 'warning',
  format('%s may create triggers on %s, and so get its own code run as %s', name,
    string_agg(label, ', ' ORDER BY label), owner),
  format('REVOKE TRIGGER ON %s FROM %s CASCADE;', string_agg(label, ', ' ORDER BY label), name)
FROM lesser_author WHERE tgname IS NULL GROUP BY name, owner
UNION ALL
SELECT 'warning',
  format('the trigger %I calls a function of %s, which could get its own code run as %s', tgname,
    name, owner),
  format(
    E'-- This stops what the trigger does. If you need it, review its functions, '
    'and give them to %s instead.\n',
    owner)
    || string_agg(format('ALTER TABLE %s DISABLE TRIGGER %I;', label, tgname), E'\n' ORDER BY label)
FROM lesser_author WHERE tgname IS NOT NULL GROUP BY tgname, name, owner
UNION ALL
SELECT 'warning',
  'services of other databases can read the responses here: '
    || string_agg(quote_ident(rolname), ', ' ORDER BY rolname),
  concat_ws(E'\n',
    '-- Replace <logins> with all that need this database, including those for reports, backups, '
    'monitoring, jobs, replication and PgBouncer.',
    '-- Other logins, also future ones, then need a CONNECT grant of their own. '
    'See docs/setup.md#install.',
    -- This is one statement, so that nothing is revoked if the list is missing or has a typo.
    format('DO %L;',
      format(
        'BEGIN GRANT CONNECT ON DATABASE %1$I TO <logins>; '
        'REVOKE CONNECT ON DATABASE %1$I FROM PUBLIC; END',
        current_database())))
FROM outsider
WHERE has_database_privilege('public', current_database(), 'CONNECT')
HAVING count(*) > 0
UNION ALL
-- We cannot know who makes the backups. So this is a warning only beside lost grants, as after a
-- restore with --no-acl.
SELECT 'warning', found,
  format(
    E'-- This lets that role read the responses. If it must not, '
    'create the backup role of docs/production.md#backups instead.\n'
  'GRANT USAGE ON SCHEMA %I TO pg_database_owner;\nGRANT SELECT ON %s TO pg_database_owner;',
  schema, tables)
FROM failing_dump
WHERE EXISTS (TABLE missing)
AND NOT EXISTS (
  SELECT FROM login
  WHERE rolbypassrls AND pg_has_role(oid, 'pg_read_all_data', 'USAGE'))
UNION ALL
-- Roles belong to the whole server, so some members may serve other databases. One that can work
-- here is enough.
-- A role that uses only other databases is rightly locked out.
SELECT 'warning', format('%I is a member of idempotency_app, but %s', rolname,
    CASE WHEN connects THEN 'does not inherit its privileges'
      ELSE 'may not connect to this database' END),
  '-- If your service uses this role, '
    || CASE WHEN connects THEN 'let it inherit, which before PostgreSQL 16 affects all its groups.'
      ELSE 'grant it CONNECT.' END
FROM service WHERE NOT EXISTS (SELECT FROM service WHERE connects AND inherits)
AND (connects OR (
  SELECT bool_and(datname <> current_database())
  FROM used
  WHERE NOT is_our_group AND pg_has_role(service.oid, used.role, 'MEMBER')) IS NOT TRUE)
UNION ALL
SELECT CASE WHEN o.name = 'idempotency_keys' THEN 'critical' ELSE 'warning' END,
  format('PUBLIC has %s on %s', string_agg(DISTINCT a.privilege_type, ', '), o.label), concat(
    -- they may have it only through PUBLIC
    (SELECT string_agg(format(E'GRANT %s ON %s TO %I;\n', privilege, o.label, role), '')
     FROM granted WHERE object = o.name AND to_regrole(role) IS NOT NULL),
    CASE WHEN o.name IN ('idempotency_open_cases', 'idempotency_stored_secrets')
      THEN format(E'GRANT EXECUTE ON %s TO pg_monitor;\n', o.label) END,
    format(
      E'-- Any other role that uses it needs its own grant after this.\n'
      'REVOKE ALL ON %s FROM PUBLIC;',
      o.label))
FROM object AS o, aclexplode(o.acl) AS a
WHERE a.grantee = 0 AND o.name <> 'idempotency_settings'
GROUP BY o.name, o.label)
-- a problem hides the row ok
SELECT status, found,
  CASE WHEN status <> 'ok' AND row_number() OVER (PARTITION BY status = 'ok') = 1
  THEN format(E'-- These are the %s\n%s', list, remedy) ELSE remedy END FROM finding, readers
