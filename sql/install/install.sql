-- idempotency_install(), which runs the steps in the other files of this folder.

CREATE FUNCTION @extschema@.idempotency_install()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  extension_home regnamespace := (
    SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency');
  home regnamespace := coalesce(extension_home, to_regnamespace('@extschema@'));
  missing_grants text := format('SELECT ARRAY(SELECT %s.idempotency_install_grants($1))', home);
  hint text := 'Let the owner of that object run this GRANT, and then install again.';
  wanted text[];
  refused text[];
  missing text;
BEGIN
  PERFORM pg_advisory_xact_lock(7236844159040310118); -- concurrent installations run one at a time

  IF extension_home IS NULL AND to_regclass(home || '.idempotency_keys') IS NULL THEN
    RAISE SQLSTATE 'IK005' USING
      MESSAGE = 'table idempotency_keys is missing',
      DETAIL = 'A trigger of the SQL-only installation is gone with it.',
      HINT = 'Run migrations/migrate up, or schema.sql again.';
  END IF;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_tables($1)', home) USING home;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_roles()', home);

  EXECUTE missing_grants INTO wanted USING home;
  FOREACH missing IN ARRAY wanted LOOP
    BEGIN
      EXECUTE 'GRANT ' || missing;
    EXCEPTION WHEN insufficient_privilege THEN
      NULL;
        -- A GRANT that is not allowed can raise this error or only warn. So we ignore the error,
        -- and check below whether the privilege is still missing.
    END;
  END LOOP;

  EXECUTE missing_grants INTO refused USING home;
  FOREACH missing IN ARRAY wanted LOOP
    IF missing <> ALL (refused) THEN
      RETURN NEXT 'granted ' || missing;
    ELSIF missing LIKE 'USAGE %' OR missing LIKE '% in place of PUBLIC' THEN
      -- These are only warnings, because a service may work without them, and its update must not
      -- fail. A service that owns the tables needs no USAGE, and none calls every routine.
      RAISE WARNING 'you may not grant %', missing USING HINT = hint;
    ELSE
      RAISE insufficient_privilege USING MESSAGE = 'you may not grant ' || missing, HINT = hint;
    END IF;
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install() IS
'Creates the tables in the functions'' schema, and the roles `idempotency_app` and '
'`idempotency_worker` with their privileges. You can run it again, because it adds only what is '
'missing. Returns a row per change. Example: SELECT idempotency_install();';
