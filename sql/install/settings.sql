-- Creates the table idempotency_settings. A copy or a dump of a database has its tables, but not
-- the values of ALTER DATABASE. The constraint made_by_pg_idempotency shows that the table is ours.

CREATE FUNCTION @extschema@.idempotency_install_database_settings()
RETURNS TABLE (name text, value text)
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT pair[1], pair[2]
  FROM pg_db_role_setting
  JOIN pg_database AS d ON d.oid = setdatabase
  CROSS JOIN unnest(setconfig) AS item
  CROSS JOIN regexp_match(item, '^idempotency[.]([^=]+)=(.*)$') AS pair
  WHERE datname = current_database() AND setrole = 0 AND pair IS NOT NULL
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_database_settings() IS
'Internal: the settings that ALTER DATABASE has stored, without their prefix.';

-- A mistyped value must not replace a good one in the table, where ALTER DATABASE ... RESET would
-- not reach it.
CREATE FUNCTION @extschema@.idempotency_install_is_valid(name text, value text)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  earlier text := current_setting('idempotency.' || name, true);
BEGIN
  PERFORM set_config('idempotency.' || name, value, true);
  PERFORM @extschema@.idempotency_setting(name);
  PERFORM set_config('idempotency.' || name, earlier, true);
  RETURN true;
EXCEPTION WHEN invalid_parameter_value OR undefined_object OR invalid_name THEN
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_is_valid(text, text) IS
'Internal: whether a setting exists, and accepts this value.';

-- The SQL-only installation of version 1 made its table without the constraint, and left it behind
-- when the extension took over. We read the rows only once the catalogs show that the table has
-- nothing that could run code of its owner.
CREATE FUNCTION @extschema@.idempotency_install_is_leftover(settings regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  names constant text[] := '{bookkeeping_tables, cleanup_batch_size, cleanup_interval, error_url,
    idle_timeout, jsonb_limit, key_format, key_ttl, refuse_late_retries, response_limit,
    reuse_status, takeover_after, unknown_outcome_ttl, wait_timeout}';
  has_only_our_names boolean;
BEGIN
  IF (SELECT relkind <> 'r' FROM pg_class WHERE oid = settings) THEN
    RETURN false;
  END IF;
  EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', settings);
  IF (
      SELECT relhastriggers OR relhassubclass OR relrowsecurity OR relchecks > 0
      FROM pg_class
      WHERE oid = settings)
    OR EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = settings)
    OR ARRAY(SELECT indisprimary FROM pg_index WHERE indrelid = settings) <> '{true}'
    OR '{name text, value text}' <> ARRAY(
      SELECT attname || ' ' || atttypid::regtype
      FROM pg_attribute
      WHERE attrelid = settings AND attnum > 0
      ORDER BY attnum)
  THEN
    RETURN false;
  END IF;
  EXECUTE format('SELECT NOT EXISTS (SELECT FROM ONLY %s WHERE name <> ALL ($1))', settings)
  INTO has_only_our_names
  USING names;
  RETURN has_only_our_names;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_is_leftover(regclass) IS
'Internal: whether a table is the table of settings of an earlier SQL-only installation.';

-- When this function first makes the table ours, it sets idempotency_install.is_first for the rest
-- of the transaction. That is how idempotency_install_cases knows an update from version 1.
CREATE FUNCTION @extschema@.idempotency_install_settings(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  name text := home || '.idempotency_settings';
  -- The SQL-only installation reads the table as the caller. With the extension, this grant keeps
  -- the new table from breaking somebody's pg_dump.
  let_all_read text := format('GRANT SELECT ON %s TO PUBLIC', name);
  settings regclass := to_regclass(name);
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = settings);
  keys_owner regrole := (
    SELECT relowner FROM pg_class WHERE oid = to_regclass(home || '.idempotency_keys'));
  has_extension boolean := @is_extension@;
  installed text := current_setting('idempotency_migrate.installed', true);
  is_leftover boolean;
  setting record;
BEGIN
  IF EXISTS (
    SELECT FROM pg_constraint WHERE conrelid = settings AND conname = 'made_by_pg_idempotency')
  THEN
    -- extension/settings_table.cpp ignores the table of any other owner.
    IF has_extension AND (owner = to_regrole('idempotency_owner')
      OR pg_has_role(owner, 'pg_database_owner', 'MEMBER')
      OR pg_has_role(owner, keys_owner, 'MEMBER')) IS NOT TRUE
    THEN
      RAISE duplicate_table USING
        MESSAGE = format('%s is not a table of pg_idempotency', name),
        DETAIL = format('It belongs to %s, who owns neither the keys nor the database.', owner),
        HINT = format('If you trust that role, run: ALTER TABLE %s OWNER TO %s; '
          'Otherwise, drop the table.', name, keys_owner);
    ELSIF (SELECT relacl IS NULL AND pg_has_role(owner, 'USAGE') FROM pg_class WHERE oid = settings)
    THEN
      EXECUTE let_all_read; -- a restore has left out the privileges
    END IF;
    -- An operator may have used ALTER DATABASE since, and a copy must not get the earlier value.
    IF has_extension AND pg_has_role(owner, 'USAGE') AND has_schema_privilege(owner, home, 'USAGE')
    THEN
      FOR setting IN
        EXECUTE format('SELECT * FROM %1$s.idempotency_install_database_settings() '
          'WHERE %1$s.idempotency_install_is_valid(name, value)', home)
      LOOP
        EXECUTE format('SELECT %s.idempotency_run_as_owner($1, $2)', home)
        USING settings, format(
          'INSERT INTO %s AS s VALUES (%L, %L) ON CONFLICT (name) '
          'DO UPDATE SET value = excluded.value WHERE s.value <> excluded.value',
          name, setting.name, setting.value);
      END LOOP;
    END IF;
    RETURN;
  END IF;

  IF settings IS NOT NULL AND installed IS DISTINCT FROM 'portable' THEN
    EXECUTE format('SELECT %s.idempotency_install_is_leftover($1)', home)
    INTO is_leftover
    USING settings;
    IF NOT is_leftover THEN
      RAISE duplicate_table USING
        MESSAGE = format('%s is not a table of pg_idempotency', name),
        DETAIL = 'We need that name for our settings.',
        HINT = 'Rename the table, or install in a schema of its own, which you choose with '
          '--schema.';
    END IF;
  END IF;

  -- The rows of an earlier SQL-only installation stay, unless the extension has ignored them since.
  IF settings IS NOT NULL
    AND (installed = 'portable' OR NOT has_extension AND installed IS DISTINCT FROM 'extension')
  THEN
    EXECUTE format(
      'ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency CHECK (true) NOT VALID', name);
    EXECUTE let_all_read;
    SET LOCAL idempotency_install.is_first = on;
    RETURN;
  ELSIF settings IS NOT NULL THEN
    EXECUTE format('DROP TABLE %s', name);
  END IF;

  -- We fill the table while it is unlogged, so that no publication sends these rows. They would
  -- stop a subscriber that lacks the table.
  EXECUTE format('CREATE UNLOGGED TABLE %s (name text PRIMARY KEY, value text NOT NULL, '
    'CONSTRAINT made_by_pg_idempotency CHECK (true))', name);
  EXECUTE format(
    'INSERT INTO %s SELECT * FROM %s.idempotency_install_database_settings()', name, home);
  EXECUTE format('ALTER TABLE %s SET LOGGED', name);
  EXECUTE format('SELECT %s.idempotency_install_revoke($1)', home) USING name::regclass;
  EXECUTE let_all_read;
  SET LOCAL idempotency_install.is_first = on;
  RETURN NEXT 'created the table ' || name;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_settings(regnamespace) IS
'Internal: creates the table of settings if it is missing, with the values of this database.';
