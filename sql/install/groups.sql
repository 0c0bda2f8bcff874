-- Releases before 2.0 gave access to two groups of the whole server, so the service of one database
-- could read the responses in another. These functions move that access to the members who belong
-- to this database. A dump of those releases has the same grants.

-- The operator can name members in the setting idempotency_migrate.keep, which also says that the
-- doubtful ones do not belong here.
CREATE FUNCTION @extschema@.idempotency_install_judge(groups regrole[])
RETURNS TABLE (old_group regrole, member regrole, verdict text)
LANGUAGE sql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  WITH RECURSIVE given AS (
    SELECT (SELECT oid FROM pg_database WHERE datname = current_database()) AS here,
      nullif(current_setting('idempotency_migrate.keep', true), '')::regrole[]::oid[] AS named
  ), usable AS (
    -- Since PostgreSQL 16, a membership can be only the right to administer a role.
    SELECT DISTINCT roleid, m.member, pg_has_role(m.member, roleid, 'USAGE') AS inherits
    FROM pg_auth_members AS m
    JOIN pg_roles AS r ON r.oid = m.member AND NOT rolsuper
    WHERE pg_has_role(m.member, roleid, 'USAGE') OR pg_has_role(m.member, roleid, CASE
      WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)
  ), direct AS (
    SELECT * FROM usable WHERE roleid = ANY (groups) AND member <> ALL (groups)
  ), below (member, role) AS (
    -- The roles that can act as a member.
    SELECT member, member FROM direct
    UNION
    SELECT below.member, usable.member FROM below JOIN usable ON roleid = role
  ), above (member, role) AS (
    -- The roles that a member can act as.
    SELECT member, member FROM direct
    UNION
    SELECT above.member, roleid FROM above JOIN usable ON usable.member = role
    WHERE roleid <> ALL (groups)
  ), of_pg_cron AS (
    SELECT objid FROM pg_depend WHERE refobjid = to_regnamespace('cron')
    UNION ALL
    SELECT oid FROM pg_namespace WHERE nspname = 'cron'
  ), trace AS (
    -- A trace is anything that one of those roles owns or was granted, in a database or on it.
    -- pg_cron has the jobs of all databases, so a privilege on its objects says nothing.
    SELECT member,
      bool_or(database = here AND role = member) AS is_here,
      bool_or(database = here) AS has_relative_here,
      bool_or(database <> here AND role = member) AS is_elsewhere,
      bool_or(database <> here) AS has_relative_elsewhere
    FROM (TABLE below UNION TABLE above) AS family
    JOIN pg_roles AS r ON r.oid = role AND NOT rolsuper AND NOT starts_with(rolname, 'pg_')
    JOIN pg_shdepend ON refobjid = role AND (dbid <> 0 OR classid = 'pg_database'::regclass)
    CROSS JOIN coalesce(nullif(dbid, 0), objid) AS database
    CROSS JOIN given
    WHERE NOT (dbid = here AND objid IN (TABLE of_pg_cron))
    GROUP BY member
  ), can_connect AS (
    SELECT member
    FROM given, below
    JOIN pg_roles AS r ON r.oid = role
    WHERE rolcanlogin AND has_database_privilege(role, here, 'CONNECT')
  )
  SELECT roleid, member, CASE
    WHEN member = ANY (named) THEN 'keep'
    WHEN EXISTS (
      SELECT FROM unnest(named) AS role
      WHERE pg_has_role(member, role, 'USAGE') AND roleid = to_regrole('idempotency_app')
      AND role NOT IN (SELECT member FROM direct))
      THEN 'inherits'
    WHEN has_relative_here IS NOT TRUE AND member NOT IN (TABLE can_connect) THEN 'stranger'
    -- This member switches to the group with SET ROLE, so a grant to the member would not help.
    WHEN NOT inherits THEN 'doubtful'
    WHEN is_here THEN 'keep'
    -- An administrator can be a member of the services of several databases.
    WHEN has_relative_here AND NOT is_elsewhere THEN 'keep'
    WHEN has_relative_elsewhere THEN 'doubtful'
    WHEN EXISTS (SELECT FROM pg_shdepend WHERE refobjid = ANY (groups) AND dbid NOT IN (0, here))
      THEN 'doubtful'
    ELSE 'keep'
  END
  FROM given, direct
  LEFT JOIN trace USING (member)
  UNION ALL
  -- A named role that is no member is a service, such as a new group of all tenants.
  SELECT to_regrole('idempotency_app'), role, 'keep'
  FROM given, unnest(named) AS role
  WHERE role NOT IN (SELECT member FROM direct) AND role <> ALL (groups)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_judge(regrole[]) IS
'Internal: says which members of the former groups use the keys of this database.';

CREATE FUNCTION @extschema@.idempotency_install_heirs(home regnamespace, groups regrole[])
RETURNS jsonb
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- All privileges of a table have to fit into one row of the catalog.
  most_roles constant integer := 1000;
  doubtful text;
  kept integer;
  heirs jsonb;
BEGIN
  EXECUTE format($query$
    WITH judged AS (SELECT * FROM %s.idempotency_install_judge($1))
    SELECT
      (SELECT string_agg(DISTINCT member::text, ', ') FROM judged WHERE verdict = 'doubtful'),
      (SELECT count(DISTINCT member::oid) FROM judged WHERE verdict = 'keep'),
      (SELECT coalesce(jsonb_object_agg(old_group::text, members), '{}') FROM (
        SELECT old_group, string_agg(DISTINCT member::text, ', ') AS members
        FROM judged
        WHERE verdict = 'keep' AND old_group IS NOT NULL
        GROUP BY old_group) AS each_group)$query$, home)
  INTO doubtful, kept, heirs
  USING groups;

  IF doubtful IS NOT NULL AND coalesce(current_setting('idempotency_migrate.keep', true), '') = ''
  THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'cannot tell whether these roles use the keys of this database: '
        || left(doubtful, 500),
      DETAIL = 'The groups idempotency_app and idempotency_worker lose their access, which goes '
        'to their members by name. These members may serve another database, or use SET ROLE.',
      HINT = 'Name those that do, with pg_idempotency setup --service. Or first run: '
        'SET idempotency_migrate.keep = ''{a, b}''; That list can be empty.';
  ELSIF kept > most_roles THEN
    RAISE program_limit_exceeded USING MESSAGE = format('%s roles use the keys', kept),
      DETAIL = format('A table cannot list many more than %s roles.', most_roles),
      HINT = 'Make them members of one role of your own, and name that role with '
        'pg_idempotency setup --service.';
  ELSIF doubtful IS NOT NULL THEN
    RAISE WARNING 'these roles have no access to the keys any more: %', left(doubtful, 500) USING
      DETAIL = 'You have not named them, and they may serve another database.',
      HINT = format('If one needs access, run: SELECT %s.idempotency_grant(''ROLE'');', home);
  END IF;
  RETURN heirs;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_heirs(regnamespace, regrole[]) IS
'Internal: the roles that take the place of each former group, or an error if in doubt.';

CREATE FUNCTION @extschema@.idempotency_install_policies(
  home regnamespace, tables regclass[], heirs jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  policy record;
BEGIN
  FOR policy IN
    SELECT polname, polrelid::regclass AS relation, (
      SELECT string_agg(coalesce(heirs ->> role::regrole::text, role::regrole::text), ', ')
      FROM unnest(polroles) AS role) AS roles
    FROM pg_policy
    WHERE polrelid = ANY (tables)
    AND polroles && ARRAY[to_regrole('idempotency_app'), to_regrole('idempotency_worker')]::oid[]
  LOOP
    -- The tables may also get a new owner, so we lock them all at once.
    PERFORM set_config('idempotency_migrate.tables', tables::text, true);
    EXECUTE format('SELECT %s.idempotency_install_lock()', home);
    EXECUTE format('ALTER POLICY %I ON %s TO %s', policy.polname, policy.relation, policy.roles);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_policies(regnamespace, regclass[], jsonb) IS
'Internal: replaces the former groups in the policies of our tables.';

-- Each member gets what its group actually has, so what an operator has revoked stays revoked.
CREATE FUNCTION @extschema@.idempotency_install_members(home regnamespace, tables regclass[])
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  groups regrole[] := ARRAY(
    SELECT oid FROM pg_roles WHERE rolname IN ('idempotency_app', 'idempotency_worker'));
  routines oid[];
  principals regclass;
  has_schema boolean;
  heirs jsonb;
  held record;
BEGIN
  EXECUTE format('SELECT ARRAY(SELECT routine FROM %1$s.idempotency_install_routines($1)), '
    '%1$s.idempotency_own_principals(), %1$s.idempotency_install_has_schema($1)', home)
  INTO routines, principals, has_schema
  USING home;

  FOR held IN
    SELECT object, owner::regrole, grantee::regrole AS old_group,
      string_agg(privilege_type || columns, ', ') AS privileges
    FROM (
      SELECT 'TABLE ' || oid::regclass, '', relowner, relacl
      FROM pg_class
      WHERE oid = ANY (tables || to_regclass(home || '.idempotency_waiting'))
      UNION ALL
      SELECT 'TABLE ' || attrelid::regclass, format(' (%I)', attname), relowner, attacl
      FROM pg_attribute
      JOIN pg_class ON oid = attrelid
      WHERE attrelid = ANY (tables) AND NOT attisdropped
      UNION ALL
      SELECT 'ROUTINE ' || oid::regprocedure, '', proowner, proacl
      FROM pg_proc
      WHERE oid = ANY (routines)
    ) AS ours (object, columns, owner, acl), aclexplode(acl)
    WHERE grantee = ANY (groups)
    GROUP BY object, owner, grantee
  LOOP
    IF NOT pg_has_role(held.owner, 'USAGE') THEN
      RAISE insufficient_privilege USING
        MESSAGE = format('you may not take %s away from %s', held.object, held.old_group),
        DETAIL = format('It belongs to the role %s.', held.owner),
        HINT = 'Run this as a superuser, or as a member of that role.';
    ELSIF heirs IS NULL THEN
      EXECUTE format('SELECT %s.idempotency_install_heirs($1, $2)', home) INTO heirs
      USING home, groups;
    END IF;
    IF heirs ? held.old_group::text THEN
      EXECUTE format('GRANT %s ON %s TO %s',
        held.privileges, held.object, heirs ->> held.old_group::text);
    END IF;
    EXECUTE format('REVOKE %s ON %s FROM %s', held.privileges, held.object, held.old_group);
  END LOOP;
  IF heirs IS NULL THEN
    RETURN;
  END IF;

  FOR held IN
    SELECT grantee::regrole AS old_group, heirs ->> grantee::regrole::text AS members
    FROM pg_namespace, aclexplode(nspacl)
    WHERE oid = home AND grantee = ANY (groups) AND privilege_type = 'USAGE'
    AND pg_has_role(nspowner, 'USAGE')
  LOOP
    IF held.members IS NOT NULL THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO %s', home, held.members);
    END IF;
    -- In a schema that we share, the group may also serve the application.
    IF has_schema THEN
      EXECUTE format('REVOKE USAGE ON SCHEMA %s FROM %s', home, held.old_group);
    END IF;
  END LOOP;
  IF heirs ? 'idempotency_app' AND has_table_privilege(principals, 'INSERT WITH GRANT OPTION') THEN
    EXECUTE format('GRANT INSERT ON %s TO %s', principals, heirs ->> 'idempotency_app');
  END IF;

  -- The operator has to check this list, and no way to update hides a message of the level INFO.
  FOR held IN SELECT key, value FROM jsonb_each_text(heirs) LOOP
    RAISE INFO 'gave the access of % to %', held.key, left(held.value, 500);
  END LOOP;
  RETURN NEXT 'the groups idempotency_app and idempotency_worker have no access any more';
  EXECUTE format('SELECT %s.idempotency_install_policies($1, $2, $3)', home)
  USING home, tables, heirs;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_members(regnamespace, regclass[]) IS
'Internal: moves the privileges of the former groups to their members.';
