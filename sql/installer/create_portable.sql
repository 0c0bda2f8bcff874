-- Creates or replaces the SQL-only installation, and gives its objects to an ordinary role that
-- owns the keys. It also creates the function idempotency_objects, which lists those objects. It
-- reads two settings with the prefix "idempotency_migrate.":
--
--   portable   the SQL of that installation
--   build      what tells this build from another, from plan.sql
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  -- These two queries get the schema as $1, and the objects that existed before this run as $2.
  strangers text := 'SELECT oid, xmin, object
    FROM json_to_recordset($2) AS before (oid oid, xmin text, object text, is_ours boolean)
    WHERE NOT is_ours';
  our_objects text := format(
    'SELECT * FROM (%s) AS catalog WHERE oid NOT IN (SELECT oid FROM (%s) AS s)',
    current_setting('idempotency_migrate.catalog'), strangers);
  overwritten text;
  before json := current_setting('idempotency_migrate.before');
  messages text := current_setting('client_min_messages');
  detail text;
  hint text;
  list text;
  owner regrole;
  made record;
BEGIN
  IF current_setting('idempotency_migrate.wanted') <> 'portable'
    OR NOT current_setting('idempotency_migrate.replace')::boolean
  THEN
    RETURN;
  END IF;

  -- An object that stays keeps its privileges, unless a restore has lost them. One that we create
  -- again gets those of a new installation, and keep_privileges.sql then brings back its old ones.
  PERFORM set_config('idempotency_migrate.keep_privileges', ARRAY(
    SELECT oid FROM json_to_recordset(before) AS before (oid oid, is_ours boolean)
    WHERE NOT (is_ours AND current_setting('idempotency_migrate.renew')::boolean))::text, true);

  BEGIN
    -- This SQL turns notices off once it has created the tables.
    EXECUTE replace(current_setting('idempotency_migrate.portable'), '@' || 'extschema@', home);
    PERFORM set_config('client_min_messages', messages, true);
    EXECUTE format(
      'SELECT s.object FROM (%s) AS s JOIN (%s) AS catalog USING (oid) '
        'WHERE s.xmin <> catalog.xmin',
      strangers, current_setting('idempotency_migrate.catalog'))
    INTO overwritten
    USING home, before;
    IF overwritten IS NOT NULL THEN
      RAISE duplicate_object USING
        MESSAGE = format('%s is not an object of pg_idempotency', overwritten);
    END IF;
  EXCEPTION WHEN OTHERS THEN
    -- Raise a new error, because the first error's context would be the whole installation's SQL.
    GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
      DETAIL = coalesce(nullif(detail, ''), format('The schema is %s.', home)),
      HINT = coalesce(nullif(hint, ''), 'Use a schema that you own, and in which the application '
        'has no such name. Choose it with --schema.');
  END;
  EXECUTE format('COMMENT ON FUNCTION %s.idempotency_version() IS %L', home,
    format('%s Installed build: %s',
      obj_description(to_regprocedure(home || '.idempotency_version()'), 'pg_proc'),
      current_setting('idempotency_migrate.build')));

  -- The list of our objects is a function, so that a dump without data or comments has it too.
  EXECUTE format('SELECT string_agg(signature, $3 ORDER BY signature) FROM (%s) AS o', our_objects)
  INTO list
  USING home, before, E'\n';
  EXECUTE format('CREATE FUNCTION %s.idempotency_objects() RETURNS text '
    'LANGUAGE sql IMMUTABLE PARALLEL SAFE AS %L',
    home, format('SELECT %L', list || E'\nidempotency_objects()'));
  EXECUTE format('COMMENT ON FUNCTION %s.idempotency_objects() IS %L',
    home, 'Internal: lists the objects of the SQL-only installation, which an update replaces.');
  EXECUTE format('GRANT EXECUTE ON FUNCTION %s.idempotency_objects() TO PUBLIC', home);

  -- The cleanup runs with the privileges of its function's owner. So our objects have to belong to
  -- the owner of idempotency_keys, even if somebody else runs this update.
  SELECT relowner INTO owner FROM pg_class WHERE oid = to_regclass(home || '.idempotency_keys');
  IF current_setting('is_superuser')::boolean
    AND (SELECT rolsuper OR rolname = 'idempotency_owner' FROM pg_roles WHERE oid = owner)
  THEN
    RETURN; -- idempotency_install hands over only the functions that run as their owner
  END IF;
  BEGIN
    FOR made IN EXECUTE our_objects || ' AND owner <> $3' USING home, before, owner LOOP
      EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.object, owner);
    END LOOP;
    EXECUTE format('ALTER TABLE %s.idempotency_settings OWNER TO %s', home, owner);
  EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'the functions do not belong to the owner of the table idempotency_keys'
      USING DETAIL = SQLERRM || '.',
      HINT = format('The cleanup needs that. An administrator has to decide whether to %s. '
        'Then run migrations/migrate up again as %I.',
        CASE WHEN (SELECT rolsuper FROM pg_roles WHERE oid = owner)
          THEN format('give the table %s.idempotency_keys to %I', home, CURRENT_USER)
          ELSE format('make %2$I a member of %1$s, and let %1$s create objects in the schema %3$s',
            owner, CURRENT_USER, home)
        END,
        CURRENT_USER);
  END;
END
$$;
