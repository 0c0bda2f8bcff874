-- idempotency_install(), which runs the steps in the other files of this folder.

CREATE FUNCTION @extschema@.idempotency_install()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
BEGIN
  PERFORM pg_advisory_xact_lock(7236844159040310118); -- concurrent installations run one at a time

  IF NOT @is_extension@ AND to_regclass(home || '.idempotency_keys') IS NULL THEN
    RAISE SQLSTATE 'IK005' USING
      MESSAGE = 'table idempotency_keys is missing',
      DETAIL = 'A trigger of the SQL-only installation is gone with it.',
      HINT = 'Run migrations/migrate up, or schema.sql again.';
  ELSIF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    -- With a foreign key to a reference table, Citus may use only one connection per worker.
    SET LOCAL citus.multi_shard_modify_mode = 'sequential';
  END IF;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_tables($1)', home) USING home;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_settings($1)', home) USING home;
  -- This can take long, so it comes before the locks that stop requests.
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_cases($1)', home) USING home;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_access($1)', home) USING home;
  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install() IS
'Creates the tables in the functions'' schema. If a superuser owns them, it gives them to the role '
'`idempotency_owner`. You can run it again, for example after a restore, because it adds only what '
'is missing. Returns a row per change. Example: SELECT idempotency_install();';
