-- Our routines, and who may call them.

-- Every role may call a routine that is not in this list. Most of those run with their caller's
-- privileges, so the caller still needs access to our tables. The few that run as the owner ask for
-- something else: idempotency_mark, for example, needs the id of the attempt, because a handler can
-- change its role.
CREATE FUNCTION @extschema@.idempotency_install_purposes()
RETURNS TABLE (name name, purpose text)
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  VALUES
    ('idempotency_begin'::name, 'service'),
    ('idempotency_begin_request', 'service'),
    ('idempotency_complete', 'service'),
    ('idempotency_end_request', 'service'),
    ('idempotency_fingerprint', 'service'),
    ('idempotency_key', 'service'),
    ('idempotency_lookup', 'service'),
    ('idempotency_resolve', 'service'),
    ('idempotency_save_final', 'service'),
    ('idempotency_cleanup', 'worker'),
    ('idempotency_delete_expired', 'worker'),
    ('idempotency_lookup', 'worker'),
    ('idempotency_open_cases', 'worker'),
    ('idempotency_schedule_cleanup', 'worker'),
    ('idempotency_stats', 'worker'),
    ('idempotency_stored_secrets', 'worker'),
    ('idempotency_unfinished_stats', 'worker'),
    -- These reports show no response and no key, so pg_monitor gets them.
    ('idempotency_open_cases', 'monitor'),
    ('idempotency_stored_secrets', 'monitor'),
    ('idempotency_unfinished_stats', 'monitor')
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_purposes() IS
'Internal: the restricted routines, each with the kinds of role that may call it.';

-- The name is not enough, because an application's routines may begin with idempotency_ too.
CREATE FUNCTION @extschema@.idempotency_install_routines(home regnamespace)
RETURNS TABLE (routine regprocedure, name name, owner regrole, runs_as_owner boolean)
LANGUAGE sql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT p.oid, proname, proowner, prosecdef
  FROM pg_proc AS p
  JOIN pg_depend ON (classid, objid, deptype) = (p.tableoid, p.oid, 'e')
  WHERE pronamespace = home
  AND (pg_identify_object(refclassid, refobjid, 0)).identity = 'pg_idempotency'
  UNION
  -- The SQL-only installation lists its routines in the source of idempotency_objects. The owner
  -- of the schema could forge that list, so it counts only for routines whose owner has no more
  -- privileges than the list's.
  SELECT p.oid, p.proname, p.proowner, p.prosecdef
  FROM pg_proc AS list
  JOIN pg_proc AS p USING (pronamespace)
  WHERE list.oid = to_regprocedure(home || '.idempotency_objects()')
  AND pg_has_role(list.proowner, p.proowner, 'MEMBER')
  AND replace(p.oid::regprocedure::text, home || '.', '')
    = ANY (string_to_array(split_part(list.prosrc, '''', 2), E'\n'))
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_routines(regnamespace) IS
'Internal: the routines of either installation.';

-- A service is a role that may insert keys, and a worker is one that may call the cleanup.
CREATE FUNCTION @extschema@.idempotency_install_new_routines(home regnamespace, known name[])
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  given record;
BEGIN
  FOR given IN EXECUTE format($query$
    WITH ours AS (
      SELECT * FROM %1$s.idempotency_install_routines($1)
    ), holder (purpose, role) AS (
      SELECT 'service', grantee
      FROM pg_class, aclexplode(relacl)
      WHERE oid = to_regclass($1 || '.idempotency_keys') AND privilege_type = 'INSERT'
      UNION
      SELECT 'worker', grantee
      FROM ours
      JOIN pg_proc ON oid = routine, aclexplode(proacl)
      WHERE name = 'idempotency_cleanup'
    )
    SELECT routine, role::regrole
    FROM ours
    JOIN %1$s.idempotency_install_purposes() USING (name)
    JOIN holder USING (purpose)
    WHERE name <> ALL ($2) AND role <> 0 AND NOT has_function_privilege(role, routine, 'EXECUTE')
    $query$, home)
    USING home, known
  LOOP
    EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', given.routine, given.role);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_new_routines(regnamespace, name[]) IS
'Internal: grants each restricted routine whose name is new to the present services or workers.';
