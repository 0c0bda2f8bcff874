-- The role that owns our tables. The cleanup, the mark, the reports and the foreign key act as that
-- role, and so does each trigger that they fire. So it is never a superuser.

CREATE FUNCTION @extschema@.idempotency_install_role()
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- Citus would not pass on later changes of a role that the extension's script has made, and
  -- cannot try the login of a role that is not committed. So there, the role comes first.
  IF to_regrole('idempotency_owner') IS NULL
    AND to_regclass('pg_catalog.pg_dist_partition') IS NULL
  THEN
    CREATE ROLE idempotency_owner;
  END IF;
EXCEPTION WHEN duplicate_object OR unique_violation THEN
  NULL; -- roles belong to the whole server, and another database was faster
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_role() IS
'Internal: creates the role idempotency_owner if it is missing.';

CREATE FUNCTION @extschema@.idempotency_install_check_role()
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  owner regrole := to_regrole('idempotency_owner');
  own_role text := current_setting('role');
  faults text;
BEGIN
  SELECT nullif(concat_ws(', ',
    (SELECT 'the members ' || string_agg(DISTINCT member::regrole::text, ', ')
      FROM pg_auth_members WHERE roleid = owner),
    (SELECT 'the groups ' || string_agg(DISTINCT roleid::regrole::text, ', ')
      FROM pg_auth_members WHERE member = owner),
    CASE WHEN rolsuper OR rolcreaterole OR rolcreatedb OR rolreplication OR rolbypassrls
      THEN 'special rights' END,
    -- Only a loaded module can define a setting that SHOW ALL lists.
    CASE WHEN rolcanlogin AND NOT EXISTS (SELECT FROM pg_settings WHERE name = 'citus.version')
      THEN 'a login' END), '')
  INTO faults
  FROM pg_roles
  WHERE oid = owner;
  IF faults IS NOT NULL THEN
    RAISE duplicate_object USING MESSAGE = 'the role idempotency_owner has another purpose',
      DETAIL = format('It would own the stored responses, but it has %s.', faults),
      HINT = 'Take those away. If the role is your own, rename it.';
  ELSIF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
    RETURN;
  ELSIF (SELECT rolcanlogin FROM pg_roles WHERE oid = owner) IS NOT TRUE THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'Citus needs the role idempotency_owner with a login',
      DETAIL = 'Citus connects to its nodes as the owner of a table.',
      HINT = 'Run pg_idempotency setup or migrations/migrate up as a superuser, which prepare it.';
  END IF;

  SET LOCAL ROLE idempotency_owner;
  SELECT string_agg(nodename || ':' || nodeport, ', ') INTO faults
  FROM pg_dist_node
  WHERE isactive AND noderole = 'primary'
  AND NOT citus_check_connection_to_node(nodename, nodeport);
  PERFORM set_config('role', own_role, true);
  IF faults IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the role idempotency_owner cannot log in at %s', faults),
      DETAIL = 'Citus connects to its nodes as the owner of a table.',
      HINT = 'Let the nodes admit that role from each other, as they do the role of your service. '
        'Then run pg_idempotency setup or migrations/migrate up, which also grant it CONNECT.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_check_role() IS
'Internal: raises an error unless the role idempotency_owner can safely own our tables.';

CREATE FUNCTION @extschema@.idempotency_install_owner(home regnamespace, tables regclass[])
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := home || '.idempotency_keys';
  superusers oid[] := ARRAY(SELECT oid FROM pg_roles WHERE rolsuper);
  of_superusers regclass[] := ARRAY(
    SELECT oid FROM pg_class WHERE oid = ANY (tables) AND relowner = ANY (superusers)
    ORDER BY relname);
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = keys);
  relation regclass;
  new_owner regrole;
  routine regprocedure;
BEGIN
  IF NOT current_setting('is_superuser')::boolean THEN
    RETURN;
  END IF;
  IF of_superusers <> '{}' OR owner::text = 'idempotency_owner' THEN
    EXECUTE format(
      'SELECT %1$s.idempotency_install_role(), %1$s.idempotency_install_check_role()', home);
  END IF;
  IF keys = ANY (of_superusers) THEN
    owner := to_regrole('idempotency_owner');
  END IF;

  PERFORM set_config('idempotency_migrate.tables', ARRAY(
    SELECT one FROM unnest(tables) AS one WHERE one = ANY (of_superusers))::text, true);
  EXECUTE format('SELECT %s.idempotency_install_lock()', home);
  FOREACH relation IN ARRAY of_superusers LOOP
    -- A superuser writes the settings, so the extension does not leave them to an ordinary role.
    new_owner := CASE relation
      WHEN to_regclass(home || '.idempotency_settings') THEN to_regrole('idempotency_owner')
      ELSE owner
    END;
    -- A forced policy has never applied to the superuser, and would stop the cleanup.
    IF (SELECT relforcerowsecurity FROM pg_class WHERE oid = relation) THEN
      EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', relation);
    END IF;
    EXECUTE format('ALTER TABLE %s OWNER TO %s', relation, new_owner);
    RETURN NEXT format('gave %s to %s', relation, new_owner);
  END LOOP;

  -- The other routines stay with the superuser, so that the new owner cannot replace them.
  FOR routine IN
    EXECUTE format('SELECT routine FROM %s.idempotency_install_routines($1) '
      'WHERE runs_as_owner AND owner = ANY ($2)', home)
    USING home, superusers
  LOOP
    EXECUTE format('ALTER ROUTINE %s OWNER TO %s', routine, owner);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_owner(regnamespace, regclass[]) IS
'Internal: takes our tables, and the routines that run as their owner, away from superusers.';

CREATE FUNCTION @extschema@.idempotency_install_owners_needs(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys pg_class := (
    SELECT c FROM pg_class AS c WHERE oid = (home || '.idempotency_keys')::regclass);
  missing text;
BEGIN
  -- The cleanup creates partitions as the owner, and so does Citus when it moves a shard. The
  -- reports call our other routines.
  FOR missing IN EXECUTE format($query$
    SELECT format('%%s ON SCHEMA %%s', privilege, $1)
    FROM pg_namespace, unnest('{USAGE, CREATE}'::text[]) AS privilege
    WHERE oid = $1 AND (privilege = 'USAGE' OR $3) AND pg_has_role(nspowner, 'USAGE')
    AND NOT pg_has_role($2, nspowner, 'USAGE') AND NOT EXISTS (
      SELECT FROM aclexplode(nspacl) WHERE grantee = $2 AND privilege_type = privilege)
    UNION ALL
    SELECT format('EXECUTE ON ROUTINE %%s', routine)
    FROM %s.idempotency_install_routines($1)
    WHERE NOT has_function_privilege($2, routine, 'EXECUTE') AND pg_has_role(owner, 'USAGE')
    $query$, home)
    USING home, keys.relowner,
      keys.relkind = 'p' OR to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL
  LOOP
    EXECUTE format('GRANT %s TO %s', missing, keys.relowner::regrole);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_owners_needs(regnamespace) IS
'Internal: grants the owner of the keys what the routines that act as that role need.';
