-- The privileges that our roles need.

CREATE FUNCTION @extschema@.idempotency_install_grants(home regnamespace)
RETURNS SETOF text
LANGUAGE sql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  WITH role (app, worker) AS (
    SELECT to_regrole('idempotency_app'), to_regrole('idempotency_worker')
  ), on_table (grantee, name, privilege) AS (
    SELECT app, 'idempotency_keys', unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) FROM role
    UNION ALL
    SELECT worker, unnest('{idempotency_keys, idempotency_waiting}'::text[]), 'SELECT' FROM role
    UNION ALL
    -- Only the SQL-only installation uses idempotency_settings. With the extension, such a table is
    -- left over from an SQL-only installation or belongs to the application, so we grant nothing.
    SELECT unnest(ARRAY[app, worker]), 'idempotency_settings', 'SELECT' FROM role
    WHERE NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency')
  ), on_routine (grantee, signature) AS (
    -- Only the SQL-only installation has the last routine of each list.
    SELECT app, unnest(ARRAY[
      'begin(uuid, uuid, text, bytea, interval, timestamptz)',
      'complete(uuid, uuid, integer, jsonb, uuid)',
      'save_final(uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz)',
      'key(text[])',
      'begin_request(uuid, text, text, bytea, text, text, interval, timestamptz)',
      'end_request(uuid, text, integer, text, boolean, uuid, text)',
      'fingerprint(text, text, bytea)',
      'fingerprint(text, text, text)',
      'lookup(text, text, text, boolean)',
      'resolve(uuid, uuid, integer, jsonb, jsonb, uuid)',
      format('add_own_principal(%s)', to_regtype(home || '.idempotency_id_from_app'))])
    FROM role
    UNION ALL
    SELECT worker, unnest(ARRAY[
      'lookup(text, text, text, boolean)',
      'stats()', 'schedule_cleanup()', 'cleanup(integer)', 'delete_expired(integer)'])
    FROM role
    UNION ALL
    -- These reports show no response and no key, so every role that monitors the server gets them.
    SELECT grantee, unnest(ARRAY['open_cases()', 'stored_secrets(integer)'])
    FROM role, unnest(ARRAY[worker, 'pg_monitor'::regrole]) AS grantee
  ), our_routine AS (
    SELECT p.oid, p.proname
    FROM pg_extension AS e
    JOIN pg_depend AS d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
    JOIN pg_proc AS p ON (p.tableoid, p.oid) = (d.classid, d.objid)
    WHERE e.extname = 'pg_idempotency'
    UNION
    -- The SQL-only installation lists its routines in the source of idempotency_objects. The owner
    -- of the schema could forge that list, so it counts only for routines of the list's own owner.
    SELECT p.oid, p.proname
    FROM pg_proc AS list
    JOIN pg_proc AS p USING (pronamespace, proowner)
    WHERE list.oid = to_regprocedure(home || '.idempotency_objects()')
    AND replace(p.oid::regprocedure::text, home || '.', '')
      = ANY (string_to_array(split_part(list.prosrc, '''', 2), E'\n'))
  ), public_routine (routine) AS (
    SELECT oid::regprocedure
    FROM our_routine
    WHERE proname NOT IN (SELECT 'idempotency_' || split_part(signature, '(', 1) FROM on_routine)
  )
  SELECT format('USAGE ON SCHEMA %s TO %s', home, grantee)
  FROM role, unnest(ARRAY[app, worker]) AS grantee
  WHERE NOT has_schema_privilege(grantee, home, 'USAGE')
  UNION ALL
  SELECT format('%s ON TABLE %s TO %s', privilege, relation, grantee)
  FROM on_table, to_regclass(home || '.' || name) AS relation
  WHERE NOT has_table_privilege(grantee, relation, privilege)
  UNION ALL
  SELECT format('EXECUTE ON ROUTINE %s TO %s', routine, grantee)
  FROM on_routine, to_regprocedure(home || '.idempotency_' || signature) AS routine
  WHERE NOT has_function_privilege(grantee, routine, 'EXECUTE')
  UNION ALL
  -- A hardened database denies EXECUTE to PUBLIC on purpose, so only our roles get it back. The
  -- table's owner needs it too, because the cleanup and the reports run as that role.
  SELECT format('EXECUTE ON ROUTINE %s TO %s -- in place of PUBLIC', routine, grantee)
  FROM role, public_routine, unnest(ARRAY[app, worker, (
    SELECT relowner::regrole FROM pg_class WHERE oid = to_regclass(home || '.idempotency_keys'))])
    AS grantee
  WHERE NOT has_function_privilege(grantee, routine, 'EXECUTE')
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_grants(regnamespace) IS
'Internal: lists the privileges that idempotency_app, idempotency_worker and pg_monitor lack.';
