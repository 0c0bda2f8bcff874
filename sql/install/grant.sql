-- Gives a role access to the keys of this database.

CREATE FUNCTION @extschema@.idempotency_install_missing(
  home regnamespace, role regrole, purpose text)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- What is restricted is granted by name, because the role may hold it only through a group that
  -- it will leave. So is a schema of our own, which an operator may close to PUBLIC later. A
  -- hardened database also denies the other routines to PUBLIC.
  RETURN QUERY EXECUTE format($query$
    WITH on_table (purpose, relation, privileges) AS (
      VALUES
        ('service', to_regclass($1 || '.idempotency_keys'),
          '{SELECT, INSERT, UPDATE, DELETE}'::text[]),
        ('service', %1$s.idempotency_own_principals(), '{SELECT, INSERT}'), -- SELECT for pg_dump
        ('worker', to_regclass($1 || '.idempotency_keys'), '{SELECT}'),
        ('worker', to_regclass($1 || '.idempotency_waiting'), '{SELECT}')
    )
    SELECT format('USAGE ON SCHEMA %%s', $1)
    FROM pg_namespace
    WHERE oid = $1 AND (NOT has_schema_privilege($2, $1, 'USAGE')
      OR nspname <> 'public' AND pg_has_role(nspowner, 'USAGE') AND $2 NOT IN (
        SELECT grantee FROM aclexplode(coalesce(nspacl, acldefault('n', nspowner)))))
    UNION ALL
    SELECT format('%%s ON TABLE %%s', privilege, relation)
    FROM on_table
    JOIN pg_class ON oid = relation, unnest(privileges) AS privilege
    WHERE purpose = $3
    AND NOT EXISTS (
      SELECT FROM aclexplode(coalesce(relacl, acldefault('r', relowner)))
      WHERE grantee = $2 AND privilege_type = privilege)
    UNION ALL
    SELECT format('EXECUTE ON ROUTINE %%s', routine)
    FROM %1$s.idempotency_install_routines($1)
    JOIN pg_proc ON oid = routine
    LEFT JOIN %1$s.idempotency_install_purposes() USING (name)
    WHERE purpose IS NULL AND NOT has_function_privilege($2, routine, 'EXECUTE')
    OR purpose = $3 AND $2 NOT IN (
      SELECT grantee FROM aclexplode(coalesce(proacl, acldefault('f', proowner))))
    $query$, home)
  USING home, role, purpose;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_missing(regnamespace, regrole, text) IS
'Internal: lists the privileges that a role lacks for a purpose.';

CREATE FUNCTION @extschema@.idempotency_grant(role regrole, purpose text DEFAULT 'service')
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  owner regrole := (
    SELECT relowner FROM pg_class WHERE oid = to_regclass(home || '.idempotency_keys'));
  list_missing text := format('SELECT %s.idempotency_install_missing($1, $2, $3)', home);
  own_keys constant text :=
    $q$(principal_id = (NULLIF(current_setting('app.principal'::text, true), ''::text))::uuid)$q$;
  missing text;
  policy record;
BEGIN
  IF role IS NULL OR (purpose IN ('service', 'worker')) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = 'idempotency_grant needs a role and a purpose',
      DETAIL = 'The purpose is service, which is the default, or worker.',
      HINT = 'For example, run: SELECT idempotency_grant(''shop_app'');';
  ELSIF role::text IN ('idempotency_app', 'idempotency_worker') THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the role %s cannot get access', role),
      DETAIL = 'The services of other databases may be its members.',
      HINT = 'Name the login of your service, or a group of your own.';
  ELSIF owner IS NULL THEN
    RAISE SQLSTATE 'IK005' USING MESSAGE = 'table idempotency_keys is missing',
      DETAIL = 'There is nothing to grant yet.',
      HINT = format('First run: SELECT %s.idempotency_install();', home);
  ELSIF NOT pg_has_role(owner, 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = 'you may not give access to the keys',
      DETAIL = format('Their table belongs to the role %s.', owner),
      HINT = 'Run this as the role that has installed pg_idempotency, or as a superuser.';
  ELSIF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    SET LOCAL citus.multi_shard_modify_mode = 'sequential'; -- as in idempotency_install
  END IF;

  FOR missing IN EXECUTE list_missing USING home, role, purpose LOOP
    EXECUTE format('GRANT %s TO %s', missing, role);
  END LOOP;
  -- PostgreSQL only warns if the caller holds a privilege, but may not pass it on.
  FOR missing IN EXECUTE list_missing USING home, role, purpose LOOP
    RAISE insufficient_privilege USING MESSAGE = format('you may not grant %s', missing),
      DETAIL = 'That object has another owner than the table of keys.',
      HINT = 'Run this as a superuser, or as a member of both owners.';
  END LOOP;

  -- If the manual's policy names the services, it has to name the new one too.
  FOR policy IN
    SELECT polname, polrelid::regclass AS keys, array_to_string(polroles::regrole[], ', ') AS roles
    FROM pg_policy
    WHERE purpose = 'service' AND polrelid = to_regclass(home || '.idempotency_keys')
    AND polname = 'own_keys' AND polpermissive AND pg_get_expr(polqual, polrelid) = own_keys
    AND NOT EXISTS (
      SELECT FROM unnest(polroles) AS named WHERE named = 0 OR pg_has_role(role, named, 'USAGE'))
  LOOP
    PERFORM set_config('idempotency_migrate.tables', ARRAY[policy.keys]::text, true);
    EXECUTE format('SELECT %s.idempotency_install_lock()', home);
    EXECUTE format(
      'ALTER POLICY %I ON %s TO %s, %s', policy.polname, policy.keys, policy.roles, role);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_grant(regrole, text) IS
'Gives a role access to the keys of this database. A `service` handles requests and settles '
'cases. A `worker` runs the cleanup and the reports. Both can read the stored responses. Call it '
'as the role that has installed pg_idempotency. You can run it again, because it adds only what '
'is missing. Example: SELECT idempotency_grant(CURRENT_USER::regrole, ''worker'');';
