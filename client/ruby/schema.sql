-- pg_idempotency for a server on which nobody can install an extension. Run it as the owner
-- of the database, also to update: psql -d shop -f schema.sql
-- `migrations/migrate script` wrote it. `migrate up` goes on from here.
\set ON_ERROR_STOP on
BEGIN;
SET LOCAL idempotency_migrate.new_schema = 'public';
SET LOCAL idempotency_migrate.wanted = 'portable';
-- +pg_idempotency Begin
-- Finds the installation, wherever it is. The other files of this folder run after it, in the same
-- transaction. They are plain SQL, and migrations/installation.sh puts them together.
--
-- The files pass values in settings of the transaction, whose names begin with idempotency_migrate:
--   new_schema    where a new installation goes; empty for the first schema of the search path
--   home          the schema of the installation, quoted
--   installed     its kind: extension, portable or none
--   search_path   the search path of the caller
--   table_path    the same without pg_catalog, which PostgreSQL then searches first
DO $$
DECLARE
  search_path pg_catalog.text := pg_catalog.current_setting('search_path');
  visible pg_catalog.name[] := pg_catalog.current_schemas(false);
  new_schema pg_catalog.text := pg_catalog.current_setting('idempotency_migrate.new_schema');
  home pg_catalog.text;
  installed pg_catalog.text;
BEGIN
  -- With the caller's search path, somebody else's function could run with the caller's privileges.
  SET LOCAL search_path = pg_catalog, pg_temp;

  SELECT quote_ident(nspname), kind INTO home, installed
  FROM (
    -- A hardened database hides pg_extension, so we ask which schema the extension depends on.
    SELECT 1, 'extension', refobjid
    FROM pg_depend
    WHERE classid = 'pg_extension'::regclass AND refclassid = 'pg_namespace'::regclass
    AND (pg_identify_object(classid, objid, 0)).identity = 'pg_idempotency'
    UNION ALL
    -- We recognize the SQL-only installation by one of its functions together with one of its
    -- types, because an application will hardly use both names. We accept either of two functions
    -- and either of two types, so that we also find an installation that has lost an object.
    SELECT 2, 'portable', pronamespace
    FROM pg_proc
    JOIN pg_type ON typnamespace = pronamespace
    WHERE proname IN ('idempotency_check_completed', 'idempotency_objects')
    AND typname IN ('idempotency_begin_result', 'idempotency_end_result')
    UNION ALL
    -- The table of keys is there, but its functions are gone.
    SELECT 3, 'none', relnamespace
    FROM pg_class
    WHERE relname = 'idempotency_keys'
    AND obj_description(oid, 'pg_class') LIKE '% the functions of pg_idempotency.'
    UNION ALL
    -- There is only the table "principals", because only our migration 00001 has run. We install in
    -- the schema of that table, unless the caller has chosen a schema.
    SELECT 4, 'none', relnamespace
    FROM pg_class
    WHERE relname = 'principals' AND new_schema = ''
    AND (obj_description(oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
      OR oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
  ) AS found (rank, kind, schema)
  JOIN pg_namespace AS n ON n.oid = schema
  ORDER BY rank, array_position(new_schema::name || visible, nspname), nspname
  LIMIT 1;

  home := coalesce(home, quote_ident(coalesce(nullif(new_schema, ''), visible[1], 'public')));
  PERFORM set_config('idempotency_migrate.home', home, true),
    set_config('idempotency_migrate.installed', coalesce(installed, 'none'), true),
    set_config('idempotency_migrate.search_path', search_path, true),
    set_config('idempotency_migrate.table_path', array_to_string(ARRAY(
      SELECT quote_ident(unnest(array_remove(visible, 'pg_catalog')))), ', '), true);
END
$$;
SET LOCAL idempotency_migrate.switch = 'false';
SET LOCAL idempotency_migrate.changes = '';
SET LOCAL idempotency_migrate.version = '2.1';
SET LOCAL idempotency_migrate.portable = $portable$
-- Creates our tables. They are not members of the extension, so that dumps include their rows.

-- Default privileges are meant for the application's tables. On ours, they would let an analyst
-- read the responses, or let another role add a trigger.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_revoke(new_table regclass)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOR role IN
    SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
    FROM pg_class, aclexplode(relacl)
    WHERE oid = new_table AND grantee <> relowner
  LOOP
    EXECUTE format('REVOKE ALL ON %s FROM %s', new_table, role);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_revoke(regclass) IS
'Internal: revokes what default privileges have granted on a new table.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_tables(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys text := home || '.idempotency_keys';
  principals text := home || '.principals';
  add_constraint text := format(
    'ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency CHECK (true) NOT VALID', principals);
  revoke_defaults text := format('SELECT %s.idempotency_install_revoke($1)', home);
  create_keys text;
  readers text;
  missing text;
BEGIN
  -- Migration 00001 marks the table principals as ours with a COMMENT ON TABLE. We add the
  -- constraint made_by_pg_idempotency as a second sign, because a constraint survives a changed
  -- comment and a dump without comments.
  IF obj_description(to_regclass(principals), 'pg_class')
      LIKE 'Who sends requests; idempotency keys %'
    AND NOT EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = to_regclass(principals) AND conname = 'made_by_pg_idempotency')
  THEN
    BEGIN
      EXECUTE add_constraint;
      RETURN NEXT 'added the constraint made_by_pg_idempotency to ' || principals;
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- the COMMENT ON TABLE of principals still shows that we have created the table
    END;
  END IF;

  IF to_regclass(keys) IS NOT NULL THEN
    SELECT string_agg(name, ', ') INTO missing
    FROM unnest('{principal_id, key, action, request_sha256, state, response_status, response_body,
      resource_id, created_at, expires_at}'::name[]) AS name
    WHERE name NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = keys::regclass);
    IF missing IS NOT NULL THEN
      RAISE SQLSTATE 'IK005' USING
        MESSAGE = 'table idempotency_keys has an unexpected definition',
        DETAIL = format('%s lacks these columns: %s.', keys, missing),
        HINT = 'If the table belongs to your application, install pg_idempotency in a schema of '
          'its own, which you choose with --schema. If you have created the extension, drop it '
          'first.';
    END IF;
    RETURN;
  END IF;

  -- The tables get the same comments as in migrations 00001 and 00002, because our SQL recognizes
  -- its own tables by those comments.
  IF to_regclass(principals) IS NULL THEN
    EXECUTE format('CREATE TABLE %s (id uuid PRIMARY KEY)', principals);
    EXECUTE format('COMMENT ON TABLE %s IS %L', principals,
      'Who sends requests; idempotency keys are valid per principal.');
    EXECUTE add_constraint;
    EXECUTE revoke_defaults USING principals::regclass;
    RETURN NEXT 'created the table ' || principals;
  END IF;

  create_keys := $table$
    CREATE TABLE %s (
      principal_id    uuid        NOT NULL %s,
      key             uuid        NOT NULL,
      action          text        NOT NULL,
      request_sha256  bytea       NOT NULL,
      state           text        NOT NULL DEFAULT 'in_progress'
                                  CHECK (state IN ('in_progress', 'completed')),
      response_status smallint,
      response_body   jsonb,
      resource_id     uuid,
      created_at      timestamptz NOT NULL DEFAULT now(),
      expires_at      timestamptz NOT NULL,
      PRIMARY KEY (principal_id, key)
    )$table$;
  -- We simply try the foreign key, because PostgreSQL knows best whether the application's table
  -- principals fits. The foreign key is part of CREATE TABLE, because adding it later would read
  -- principals, and so run code of that table's owner with our privileges.
  BEGIN
    EXECUTE format(create_keys, keys, format('REFERENCES %s (id) ON DELETE CASCADE', principals));
  EXCEPTION WHEN undefined_column OR datatype_mismatch OR invalid_foreign_key OR wrong_object_type
  THEN
    EXECUTE format(create_keys, keys, '');
    RAISE WARNING '% has no foreign key to %, so it accepts every principal', keys, principals
      USING DETAIL = 'The table of your application has no unique column id of the type uuid.',
      HINT = 'In a schema of its own, pg_idempotency has its own table of principals.';
  END;
  SELECT string_agg(coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), ', ') INTO readers
  FROM pg_class, aclexplode(relacl)
  WHERE oid = keys::regclass AND privilege_type = 'SELECT' AND grantee <> relowner;
  EXECUTE revoke_defaults USING keys::regclass;
  EXECUTE format('CREATE INDEX ON %s (expires_at)', keys);
  EXECUTE format('COMMENT ON TABLE %s IS %L', keys,
    'Idempotency keys with the final response to each request. '
    'Written by the functions of pg_idempotency.');
  RETURN NEXT 'created the table ' || keys;

  BEGIN
    EXECUTE format('ALTER TABLE %s ALTER response_body SET COMPRESSION lz4', keys);
  EXCEPTION WHEN feature_not_supported THEN
    NULL; -- this server is built without lz4
  END;

  IF readers IS NOT NULL THEN
    RAISE WARNING 'default privileges do not let % read the stored responses', readers USING
      DETAIL = 'pg_dump fails for a role that cannot read every table.',
      HINT = format('If such a role makes your backups, run: GRANT SELECT ON %s, %s TO ROLE;',
        principals, keys);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_tables(regnamespace) IS
'Internal: creates the tables that are missing.';
-- Creates the table idempotency_settings. A copy or a dump of a database has its tables, but not
-- the values of ALTER DATABASE. The constraint made_by_pg_idempotency shows that the table is ours.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_database_settings()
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_is_valid(name text, value text)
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_is_leftover(settings regclass)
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_settings(home regnamespace)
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
  has_extension boolean := false;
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
-- Keeps the open cases that version 1 has stored with an expiry. This reads the whole table, so it
-- happens only in the first update, which sql/install/settings.sql recognizes.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_cases(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $$
DECLARE
  keys regclass := home || '.idempotency_keys';
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = keys);
  has_extension boolean := false;
  case_ttl text;
  takeover_after interval;
  keep_cases text;
  is_forced boolean;
  replication_role text := current_setting('session_replication_role');
  skips_triggers boolean := current_setting('is_superuser')::boolean
    AND (SELECT rolsuper FROM pg_roles WHERE oid = owner);
  cases bigint;
BEGIN
  IF current_setting('idempotency_install.is_first', true) IS DISTINCT FROM 'on' THEN
    RETURN;
  END IF;
  SET LOCAL idempotency_install.is_first = off;
  EXECUTE format('SELECT %s.idempotency_setting($1)', home)
  INTO takeover_after
  USING 'takeover_after'::text;
  -- A session of the SQL-only installation may still remember the default of version 1.
  EXECUTE format(CASE WHEN has_extension
    THEN 'SELECT %s.idempotency_setting($1)'
    ELSE 'SELECT lower(btrim(value)) FROM %s.idempotency_settings WHERE name = $1'
  END, home)
  INTO case_ttl
  USING 'unknown_outcome_ttl'::text;
  IF case_ttl <> 'never' THEN
    RETURN;
  END IF;

  -- The condition is that of idempotency_state_of_attempt, in the immutable functions that Citus
  -- allows in an UPDATE. We must not lock the row of a running attempt, because its request would
  -- wait for us, while we wait for a lock on the whole table.
  keep_cases := format($query$
    UPDATE %s
    SET expires_at = 'infinity', response_body = response_body - 'case_expires'
    WHERE expires_at < 'infinity' AND CASE
      WHEN state <> 'in_progress' OR response_status IS DISTINCT FROM 101 THEN false
      WHEN response_body ? 'first_status'
      THEN NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)'
      ELSE created_at AT TIME ZONE 'UTC' + make_interval(
        secs => greatest((response_body -> 'takeover_seconds')::integer, %s)) <= %L
    END$query$, keys, extract(epoch FROM takeover_after), clock_timestamp() AT TIME ZONE 'UTC');

  -- The UPDATE can run triggers and other code, so it runs as the table's owner. If that is still a
  -- superuser, we skip the triggers, because any role with GRANT ALL could have added one.
  IF skips_triggers THEN
    SET LOCAL session_replication_role = replica;
  END IF;
  IF has_extension THEN
    EXECUTE format('SELECT %s.idempotency_run_as_owner($1, $2)', home)
    INTO cases
    USING keys, keep_cases;
  ELSIF pg_has_role(owner, 'USAGE') AND (
    -- An owner who could replace this very function has nothing to gain.
    SELECT pg_has_role(owner, proowner, 'MEMBER')
    FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_install_cases(regnamespace)'))
  THEN
    is_forced := row_security_active(keys);
    IF is_forced THEN
      EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', keys);
    END IF;
    EXECUTE keep_cases;
    GET DIAGNOSTICS cases = ROW_COUNT;
    IF is_forced THEN
      EXECUTE format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', keys);
    END IF;
  END IF;
  IF skips_triggers THEN
    PERFORM set_config('session_replication_role', replication_role, true);
  END IF;
  IF cases > 0 THEN
    RETURN NEXT 'open cases that now stay until they are settled: ' || cases;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_cases(regnamespace) IS
'Internal: in the first update from version 1, lets the open cases stay until they are settled.';
-- Our routines, and who may call them.

-- Every role may call a routine that is not in this list. Most of those run with their caller's
-- privileges, so the caller still needs access to our tables. The few that run as the owner ask for
-- something else: idempotency_mark, for example, needs the id of the attempt, because a handler can
-- change its role.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_purposes()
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_routines(home regnamespace)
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_new_routines(home regnamespace, known name[])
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
-- Gives a role access to the keys of this database.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_missing(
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_grant(role regrole, purpose text DEFAULT 'service')
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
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
-- Locks the tables in the setting idempotency_migrate.tables. Requests wait from here on. The
-- installer also needs that before this function exists, so it runs the body as a DO block.
--
-- While a statement waits for such a lock, all new requests queue up behind it, and during a dump
-- that could last for hours. So we try to lock with a short timeout, and try again when the
-- transactions that were in the way have ended. The caller's lock_timeout limits all tries
-- together.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_lock()
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS
$lock$
DECLARE
  tables regclass[] := current_setting('idempotency_migrate.tables');
  own_timeout text := current_setting('lock_timeout');
  deadline timestamptz := coalesce(
    clock_timestamp() + nullif(own_timeout, '0')::interval, 'infinity');
  patience interval := '500 milliseconds';
  wait interval;
  wanted regclass;
  holders text[];
BEGIN
  LOOP
    BEGIN
      wait := patience;
      FOREACH wanted IN ARRAY tables LOOP
        PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(
          epoch FROM least(deadline, clock_timestamp() + wait) - clock_timestamp())))::text, true);
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', wanted);
        -- A request may hold the next table while it waits for this one. We give up long before
        -- PostgreSQL would end that request as a deadlock.
        wait := '20 milliseconds';
      END LOOP;
      PERFORM set_config('lock_timeout', own_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF clock_timestamp() >= deadline THEN
        RAISE;
      END IF;
    END;

    holders := ARRAY(
      SELECT virtualtransaction
      FROM pg_locks
      JOIN pg_database AS d ON d.oid = database
      WHERE datname = current_database() AND relation = wanted
      AND pid IS DISTINCT FROM pg_backend_pid());
    -- Sleep until the transactions that hold the table have ended. Do not wait for a transaction
    -- that itself waits for a lock, because we may hold that lock. PostgreSQL cannot detect that
    -- deadlock while we sleep, but only when we try to lock the table again.
    WHILE clock_timestamp() < deadline AND EXISTS (
      SELECT FROM pg_locks
      WHERE virtualtransaction = ANY (holders)
      GROUP BY virtualtransaction
      HAVING bool_and(granted))
    LOOP
      PERFORM pg_sleep(0.1);
    END LOOP;
    -- Next time, begin with the table that was busy, and wait longer for it. If slow requests
    -- overlap, the table is never free, so a short wait would always fail.
    tables := wanted || array_remove(tables, wanted);
    patience := least(2 * patience, '1 minute');
  END LOOP;
END
$lock$;

COMMENT ON FUNCTION @extschema@.idempotency_install_lock() IS
'Internal: locks our tables, without making requests wait behind a long transaction.';
-- The role that owns our tables. The cleanup, the mark, the reports and the foreign key act as that
-- role, and so does each trigger that they fire. So it is never a superuser.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_role()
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_check_role()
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_owner(home regnamespace, tables regclass[])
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_owners_needs(home regnamespace)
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
-- Releases before 2.0 gave access to two groups of the whole server, so the service of one database
-- could read the responses in another. These functions move that access to the members who belong
-- to this database. A dump of those releases has the same grants.

-- The operator can name members in the setting idempotency_migrate.keep, which also says that the
-- doubtful ones do not belong here.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_judge(groups regrole[])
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_heirs(home regnamespace, groups regrole[])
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_policies(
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
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_members(home regnamespace, tables regclass[])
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
-- Who has access to our tables without a grant of the operator.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_has_schema(home regnamespace)
RETURNS boolean
LANGUAGE sql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT home::text <> 'public' AND NOT EXISTS (
    SELECT FROM (
      SELECT proname FROM pg_proc WHERE pronamespace = home
      UNION ALL
      SELECT relname FROM pg_class WHERE relnamespace = home) AS object (name)
    WHERE name !~ '^idempotency_' AND name NOT IN ('principals', 'principals_pkey'))
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_has_schema(regnamespace) IS
'Internal: whether our schema holds nothing of the application.';

-- The owner of the database settles cases, erases users, chooses the settings, and makes dumps.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_first_grants(home regnamespace, tables regclass[])
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  has_schema boolean;
  missing text;
BEGIN
  -- A handler may switch to any role, which then calls idempotency_mark. But USAGE on a schema that
  -- we share would also open the functions of the application.
  EXECUTE format('SELECT %s.idempotency_install_has_schema($1)', home) INTO has_schema USING home;
  IF has_schema AND (
    SELECT pg_get_userbyid(nspowner) = CURRENT_USER AND nspacl IS NULL
    FROM pg_namespace
    WHERE oid = home)
  THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', home);
  END IF;

  FOR missing IN
    EXECUTE format($query$
      SELECT %s.idempotency_install_missing($1, 'pg_database_owner'::regrole, purpose)
      FROM unnest('{service, worker}'::text[]) AS purpose
      UNION
      SELECT format('%%s ON %%s', CASE relname
        WHEN 'idempotency_settings' THEN 'SELECT, INSERT, UPDATE, DELETE' ELSE 'SELECT' END,
        oid::regclass)
      FROM pg_class
      WHERE oid = ANY ($2) AND NOT relispartition AND pg_has_role(relowner, 'USAGE')$query$, home)
    USING home, tables
  LOOP
    BEGIN
      EXECUTE format('GRANT %s TO pg_database_owner', missing);
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- the extension's objects belong to a superuser, and the caller owns only the tables
    END;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_first_grants(regnamespace, regclass[]) IS
'Internal: the privileges of a new installation.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_access(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := home || '.idempotency_keys';
  settings regclass := to_regclass(home || '.idempotency_settings');
  -- The tables are new, were restored without their privileges, or are about to get a new owner.
  -- At any other time, an operator may have revoked the first grants on purpose.
  needs_first_grants boolean := (
    SELECT pg_has_role(relowner, 'USAGE') AND (
      rolsuper OR NOT EXISTS (SELECT FROM aclexplode(relacl) WHERE grantee <> relowner))
    FROM pg_class AS c
    JOIN pg_roles AS owner ON owner.oid = relowner
    WHERE c.oid = keys);
  tables regclass[];
  held record;
BEGIN
  EXECUTE format($query$
    SELECT ARRAY(
      SELECT oid
      FROM pg_class
      WHERE relkind IN ('r', 'p')
      AND (oid IN ($1, $2, %s.idempotency_own_principals())
        OR oid IN (SELECT relid FROM pg_partition_tree($1)))
      ORDER BY oid <> $1, oid)$query$, home)
  INTO tables
  USING keys, settings;

  -- Whoever may add a trigger can get code run as the table's owner, and as a superuser who erases
  -- a key. GRANT ALL includes that privilege, and no user of ours needs it.
  FOR held IN
    SELECT DISTINCT oid::regclass AS relation,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
    FROM pg_class, aclexplode(relacl)
    WHERE oid = ANY (tables) AND privilege_type = 'TRIGGER' AND grantee <> relowner
    AND pg_has_role(relowner, 'USAGE')
  LOOP
    EXECUTE format('REVOKE TRIGGER ON %s FROM %s CASCADE', held.relation, held.role);
    RETURN NEXT format('revoked TRIGGER on %s from %s', held.relation, held.role);
  END LOOP;

  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_members($1, $2)', home)
  USING home, tables;
  IF needs_first_grants THEN
    EXECUTE format('SELECT %s.idempotency_install_first_grants($1, $2)', home) USING home, tables;
  END IF;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_owner($1, $2)', home)
  USING home, tables;
  EXECUTE format('SELECT %s.idempotency_install_owners_needs($1)', home) USING home;
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = keys) THEN
    EXECUTE format('SELECT %s.idempotency_install_partition_access($1)', home) USING keys;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_access(regnamespace) IS
'Internal: gives our tables a safe owner, and leaves access only to named roles.';
-- The warnings at the end of an installation.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_warnings(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  principals regclass := to_regclass(home || '.principals');
  own_principals regclass;
BEGIN
  -- Citus commits in two phases only if it manages each table that the transaction has written. So
  -- the table of keys must be distributed, or a key and its write might not commit together. The
  -- two IFs are nested, because a query on pg_dist_partition cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
    THEN
      RAISE WARNING 'Citus needs the extension pg_idempotency and its migration for Citus'
        USING DETAIL = format('%s is not distributed. If a handler writes to a distributed table, '
          'a retry can write a second time.', keys),
        HINT = 'Run: '
          || CASE WHEN false THEN ''
            ELSE 'migrations/migrate extension CONNINFO, as a superuser. Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- Warn if the table principals looks like ours, but has neither the COMMENT ON nor the constraint
  -- made_by_pg_idempotency that would prove it. Both are missing if a table that did not have the
  -- constraint yet was restored from a dump without comments.
  IF own_principals IS NULL
    AND NOT EXISTS (
      SELECT FROM pg_class, aclexplode(relacl)
      WHERE oid = principals AND privilege_type = 'INSERT' AND grantee <> relowner)
    AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = keys AND confrelid = principals)
    AND NOT EXISTS (
      SELECT FROM pg_attribute
      WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
  THEN
    RAISE WARNING 'new users get a 401 until they have a row in %', principals
      USING DETAIL = 'Nothing says that pg_idempotency has created this table.',
      HINT = format('If it has, run: ALTER TABLE %s ADD CONSTRAINT made_by_pg_idempotency '
        'CHECK (true) NOT VALID;', principals);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_warnings(regnamespace) IS
'Internal: warns if Citus needs its migration, or if new users cannot be added.';
-- idempotency_install(), which runs the steps in the other files of this folder.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
BEGIN
  PERFORM pg_advisory_xact_lock(7236844159040310118); -- concurrent installations run one at a time

  IF NOT false AND to_regclass(home || '.idempotency_keys') IS NULL THEN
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
-- The start of the SQL-only installation. It creates the tables before the functions, because it
-- puts a trigger on the table of keys.
SELECT @extschema@.idempotency_install_tables('@extschema@'::regnamespace);
SELECT @extschema@.idempotency_install_settings('@extschema@'::regnamespace);
SET LOCAL client_min_messages = warning; -- only now, so that the notice about pg_dump is shown

DO $$
BEGIN
  IF EXISTS (
    SELECT FROM pg_partitioned_table WHERE partrelid = '@extschema@.idempotency_keys'::regclass)
  THEN
    RAISE feature_not_supported USING MESSAGE = 'the table idempotency_keys is partitioned',
      DETAIL = 'Only the extension maintains partitions.',
      HINT = 'Run migrations/migrate down with the folder migrations/partitioned first.';
  END IF;
END
$$;
-- The version and the settings, in PL/pgSQL.

-- idempotency-doctor reads the version from the text of this function, so its body keeps this shape.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '2.1'$$;

-- migrate reads the version from the name of this constraint. That runs no code, and works after a dump without data or comments.
CREATE DOMAIN @extschema@.idempotency_installed_version AS text CONSTRAINT "2.1" CHECK (true);

CREATE OR REPLACE FUNCTION @extschema@.idempotency_read_setting(name text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  setting text := 'idempotency.' || name;
  defaults jsonb := '{"key_ttl": "1d", "key_format": "auto", "wait_timeout": "10s", "cleanup_interval": "5min", "cleanup_batch_size": "1000", "response_limit": "64MB",
    "reuse_status": "422", "error_url": "about:blank", "jsonb_limit": "off", "refuse_late_retries": "off", "takeover_after": "5min", "idle_timeout": "30min",
    "bookkeeping_tables": "", "unknown_outcome_ttl": "never"}';
  value text := nullif(current_setting(setting, true), '');
  -- The session has the library of the extension if the server preloads it, or from before a switch.
  -- That library brings defaults of its own, and refuses the settings of later versions.
  has_library boolean := current_setting('idempotency.version', true) IS NOT NULL;
  source text;
  is_valid boolean;
BEGIN
  IF NOT defaults ? name THEN
    RAISE undefined_object USING MESSAGE = format('there is no setting %s', setting), HINT = 'Pass the name without its prefix, such as ''key_ttl''.';
  ELSIF has_library THEN
    SELECT s.source INTO source FROM pg_settings AS s WHERE s.name = 'idempotency.' || $1;
  END IF;
  IF value IS NULL OR source = 'default' THEN
    value := coalesce((SELECT s.value FROM @extschema@.idempotency_settings AS s WHERE s.name = idempotency_read_setting.name), defaults ->> name);
    IF NOT has_library OR source IS NOT NULL THEN
      BEGIN
        PERFORM set_config(setting, coalesce(nullif(value, ''), ' '), false); -- an empty value means that nobody has read it
      EXCEPTION WHEN invalid_parameter_value THEN
        NULL; -- an older library refuses newer values, such as auto, so this session reads them each time
      END;
    END IF;
  END IF;
  value := btrim(value, E' \t\r\n');
  BEGIN
    CASE name
      WHEN 'key_format' THEN
        value := lower(value COLLATE "C");
        is_valid := value IN ('auto', 'uuidv7', 'uuid', 'text');
      WHEN 'cleanup_batch_size' THEN is_valid := value::integer > 0;
      WHEN 'reuse_status' THEN is_valid := value IN ('422', '409');
      WHEN 'error_url' THEN is_valid := value ~ '^[^[:space:]]+$';
      WHEN 'response_limit' THEN is_valid := pg_size_bytes(value) BETWEEN 1 AND 2147483647;
      WHEN 'jsonb_limit' THEN
        value := CASE lower(value) WHEN 'off' THEN 'off' ELSE value END;
        is_valid := CASE value WHEN 'off' THEN true ELSE pg_size_bytes(value) BETWEEN 1 AND 2147483647 END;
      WHEN 'bookkeeping_tables' THEN
        is_valid := NOT EXISTS (SELECT FROM string_to_table(value, ',') AS entry WHERE cardinality(parse_ident(entry)) > 2);
      WHEN 'refuse_late_retries' THEN
        value := CASE WHEN value::boolean THEN 'on' ELSE 'off' END;
        is_valid := true;
      ELSE
        IF (name, lower(value)) IN (('idle_timeout', 'off'), ('unknown_outcome_ttl', 'never')) THEN
          RETURN set_config('idempotency_valid.' || name, lower(value), false);
        ELSIF value ~* '^[+]?[0-9.]+(e[-+]?[0-9]+)?$' THEN
          value := value::numeric || CASE name WHEN 'wait_timeout' THEN ' ms' ELSE ' s' END;
        END IF;
        is_valid := extract(epoch FROM value::interval) BETWEEN CASE name WHEN 'unknown_outcome_ttl' THEN 86400 ELSE 1e-6 END AND CASE
          WHEN name IN ('wait_timeout', 'idle_timeout') THEN 2147483.647 WHEN name = 'cleanup_interval' THEN 86400 ELSE 2147483647 END;
    END CASE;
  EXCEPTION WHEN data_exception THEN
    is_valid := false;
  END;
  IF NOT is_valid THEN
    RAISE invalid_parameter_value USING MESSAGE = format('invalid value for the setting %s: "%s"', setting, coalesce(current_setting(setting, true), value)),
      DETAIL = format('It must be %s.', CASE name WHEN 'key_format' THEN 'auto, uuidv7, uuid or text' WHEN 'cleanup_batch_size' THEN 'a positive number'
        WHEN 'reuse_status' THEN '422 or 409' WHEN 'error_url' THEN 'a URL, such as https://example.com/errors#{code}'
        WHEN 'jsonb_limit' THEN 'off, or a size below 2 GB, such as 8kB' WHEN 'refuse_late_retries' THEN 'on or off' WHEN 'idle_timeout' THEN 'off, or a duration, such as 2 hours'
        WHEN 'bookkeeping_tables' THEN 'a list of tables, such as audit_log, cache.entries' WHEN 'unknown_outcome_ttl' THEN 'never, or a duration of at least one day'
        WHEN 'response_limit' THEN 'a size below 2 GB, such as 64MB' WHEN 'cleanup_interval' THEN 'a duration of at most one day' ELSE 'a duration, such as 36 hours' END),
      HINT = format('Set it to another value where you have set this one, for example: SELECT %s.idempotency_configure(%L, %L);',
        '@extschema@', name, defaults ->> name);
  END IF;
  RETURN set_config('idempotency_valid.' || name, value, false);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_setting(text) IS
'Internal: reads a setting from the table or the defaults, and keeps it for the session.';

-- A value that this session has found valid is not read again. The planner puts this expression in the place of each call.
-- It is still long, and its result has to be parsed. So a request first asks idempotency_setting_is
-- for the default, and comes here for any other value.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_setting(name text) RETURNS text LANGUAGE sql
RETURN CASE
  WHEN pg_catalog.current_setting('idempotency.' || name, true) = nullif(pg_catalog.current_setting('idempotency_valid.' || name, true), '')
  THEN pg_catalog.current_setting('idempotency.' || name)
  ELSE @extschema@.idempotency_read_setting(name)
END;

-- The first comparison alone could see a default of the extension's library.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_setting_is(name text, value text)
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
RETURN (pg_catalog.current_setting('idempotency.' || name, true) = value
  AND pg_catalog.current_setting('idempotency_valid.' || name, true) = value) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_setting_is(text, text) IS
'Internal: whether this session has read a setting already, and it still has this value.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_configure(name text, value text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
BEGIN
  PERFORM @extschema@.idempotency_require('name', name);
  PERFORM @extschema@.idempotency_refuse_foreign_code('@extschema@'::regnamespace);
  DELETE FROM @extschema@.idempotency_settings AS s WHERE s.name = name;
  IF value IS NOT NULL THEN
    INSERT INTO @extschema@.idempotency_settings VALUES (name, value) ON CONFLICT ON CONSTRAINT idempotency_settings_pkey DO UPDATE SET value = excluded.value;
  END IF;
  IF current_setting('idempotency.version', true) IS NULL THEN
    PERFORM set_config('idempotency.' || name, '', false);
  ELSE -- the library of the extension refuses an empty value
    PERFORM set_config(s.name, coalesce(value, s.boot_val), false) FROM pg_settings AS s WHERE s.name = 'idempotency.' || name;
  END IF;
  PERFORM @extschema@.idempotency_setting(name);
  -- New sessions would prefer a value from ALTER DATABASE to that of the table.
  IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database AS d ON d.oid = setdatabase, unnest(setconfig) AS setting
    WHERE datname = current_database() AND setrole = 0 AND starts_with(setting, format('idempotency.%s=', name))) THEN
    EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  END IF;
END
$$;
-- Claims and completes keys in PL/pgSQL, for servers on which nobody can install an extension. The functions in this folder have the same names,
-- arguments and results as those of the extension, and use the same table. docs/operating.md lists the differences.
--
-- The owner of the schema can rename it, and replace anything in it. So a function with SECURITY DEFINER calls none of ours, and touches a table only if
-- that table's owner has the privileges of the function anyway. Even a read can run code of that owner.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require(argument text, value text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF value IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = argument || ' must not be null', DETAIL = format('The function needs a value for the argument "%s".', argument),
      HINT = format('Pass a value, for example by name: %s => ...', argument);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require(text, text) IS
'Internal: raises an error if an argument is null.';

-- A regular expression would take longer.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_uuid(value text) RETURNS boolean LANGUAGE sql STABLE
RETURN value LIKE '________-____-____-____-____________' AND value NOT LIKE '%-%-%-%-%-%'
  AND pg_catalog.btrim(pg_catalog.convert_to(value, 'UTF8'), '0123456789abcdef-ABCDEF') = '';

COMMENT ON FUNCTION @extschema@.idempotency_is_uuid(text) IS
'Internal: whether a text is a UUID in its usual form.';

-- An update keeps these types, because views of the application and requests that are running use them.
DO $$
DECLARE
  name text;
  columns text;
BEGIN
  FOR name, columns IN VALUES
    -- PL/pgSQL cannot have an argument and a result of the same name, but a row can have such a column.
    ('begin_result', 'outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz'),
    ('end_result', 'stored boolean, headers json, body text'),
    -- The results of inner functions.
    ('claim_result', 'outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz, '
      'created_at timestamptz, has_steps boolean'),
    ('http_response', 'status integer, headers json, body text, binary_body bytea'),
    ('ending', 'stored boolean, headers json, new_body text, is_in_savepoint boolean'),
    ('next', 'next text, status integer, headers json, body bytea, claim json')
  LOOP
    name := '@extschema@.idempotency_' || name;
    IF to_regtype(name) IS NULL THEN
      EXECUTE format('CREATE TYPE %s AS (%s)', name, columns);
    END IF;
    EXECUTE format('GRANT USAGE ON TYPE %s TO PUBLIC', name); -- migrate notices this change if the type is not ours
  END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_time_in(key uuid) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
DECLARE
  milliseconds bigint := ('x' || left(replace(key::text, '-', ''), 12))::bit(48)::bigint;
BEGIN
  RETURN CASE WHEN key::text ~ '^.{14}7.{4}[89ab]' THEN to_timestamp(milliseconds / 1000) + milliseconds % 1000 * interval '1 ms' END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_time_in(uuid) IS
'Internal: when the client made a UUIDv7, by its own clock.';

-- The primary key of the table is the lock: if another transaction is using the key, the INSERT waits until that one ends.
-- A row in progress has the status 0. Nobody can commit it, so a transaction that sees one has started that key itself. sql/statuses.h has the other
-- statuses of a row without a response. With an attempt, the new row is unmarked at once.
--
-- Besides the outcomes of idempotency_begin there are other_secret, and too_old and too_new, by the time in dated_key. For HTTP there are waited and
-- unknown_principal, in place of errors. PL/pgSQL prepares each expression again in each transaction, so a new key passes few of them.
--
-- Here and in the other functions that search the table, sequential scans are off. The session keeps its plans until the next ANALYZE, and a plan from
-- a time when the table was small would scan it. JIT is off because a scan in a trigger of the owner then looks expensive.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_claim(
  principal uuid, id uuid, action text, sha256 bytea, ttl interval, at timestamptz, is_http boolean,
  dated_key uuid, attempt uuid DEFAULT NULL, marks_first boolean DEFAULT false)
RETURNS @extschema@.idempotency_claim_result LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
  result @extschema@.idempotency_claim_result;
  called_at timestamptz;
  ends_at timestamptz;
  made_at timestamptz;
  deadline timestamptz;
  is_too_new boolean;
  has_steps boolean;
  status smallint := '0';
  keep_until timestamptz;
  case_ttl interval;
  takeover_seconds integer;
  times jsonb;
  wait_timeout text;
  before timestamptz;
  place tid;
  stored record;
  ignored text; -- an assignment takes less time than PERFORM
  error_message text;
  error_detail text;
  error_context text;
BEGIN
  IF (principal IS NOT NULL AND id IS NOT NULL AND action <> '' AND length(sha256) = 32) IS NOT TRUE THEN
    PERFORM @extschema@.idempotency_require('principal_id', principal::text), @extschema@.idempotency_require('key', id::text),
      @extschema@.idempotency_require('action', action), @extschema@.idempotency_require('request_sha256', sha256::text);
    IF action = '' THEN
      RAISE invalid_parameter_value USING MESSAGE = 'action must not be empty', HINT = 'Pass the name of the operation, such as ''orders.create''.';
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  END IF;

  -- A switch of the installation can drop our functions while this waits, so it comes before any further call of one.
  LOCK TABLE @extschema@.idempotency_keys IN ROW EXCLUSIVE MODE; -- so that the INSERT waits for keys only
  IF to_regproc('@extschema@.idempotency_check_completed') IS NULL THEN
    RAISE serialization_failure USING MESSAGE = 'the functions of pg_idempotency were replaced at the same moment', HINT = 'Run the transaction again.';
  ELSIF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    -- The IFs are nested, because this query cannot be planned without Citus.
    IF EXISTS (
      SELECT FROM pg_catalog.pg_dist_partition
      WHERE partmethod <> 'n' OR repmodel = 't' OR colocationid <> 0)
    THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = 'the idempotency keys are not distributed',
        DETAIL = 'Citus could commit a write on a worker without its key, so a retry would write '
          'again.',
        HINT = 'Install the files of the extension on every node. Then run as a superuser: '
          'migrations/migrate extension CONNINFO, and '
          'migrations/migrate up CONNINFO migrations/citus';
    END IF;
  END IF;

  IF current_setting('lock_timeout') = '0' THEN
    wait_timeout := '10s';
    IF NOT @extschema@.idempotency_setting_is('wait_timeout', '10s') THEN
      wait_timeout := ceil(
        extract(epoch FROM @extschema@.idempotency_setting('wait_timeout'::text)::interval) * 1000);
    END IF;
  END IF;

  -- A row that is not visible yet belongs to a request that ran at the same time. It never counts as expired. So the clock is read after the row.
  -- SERIALIZABLE never sees such a row, and this read would make it conflict with the requests of other keys.
  IF current_setting('transaction_isolation') <> 'serializable' THEN
    SELECT k.created_at INTO before FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
  END IF;
  called_at := coalesce(at, clock_timestamp());
  IF ttl IS NULL AND @extschema@.idempotency_setting_is('key_ttl', '1d') THEN
    ttl := interval '24 hours';
  ELSIF ttl IS NULL THEN
    ttl := make_interval(
      secs => extract(epoch FROM @extschema@.idempotency_setting('key_ttl'::text)::interval));
  END IF;
  ends_at := (called_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC'; -- where each day has 24 hours
  IF ends_at <= called_at THEN
    IF NOT isfinite(called_at) THEN
      RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = 'ttl must be positive', HINT = 'Pass an interval such as ''24 hours'', or leave it out to use idempotency.key_ttl.';
  END IF;
  IF NOT @extschema@.idempotency_setting_is('refuse_late_retries', 'off') THEN
    IF @extschema@.idempotency_setting('refuse_late_retries'::text) = 'on' THEN
      -- The key lives at least until its deadline. So a wrong clock never leaves a time in which it
      -- is neither known nor refused.
      made_at := @extschema@.idempotency_time_in(dated_key);
      is_too_new := made_at > ends_at;
      deadline := (made_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
      ends_at := greatest(ends_at, deadline);
    END IF;
  END IF;
  IF attempt IS NOT NULL THEN
    takeover_seconds := @extschema@.idempotency_takeover_seconds();
    case_ttl := nullif(@extschema@.idempotency_setting('unknown_outcome_ttl'::text), 'never');
    keep_until := greatest(ends_at, called_at + make_interval(
      secs => takeover_seconds + extract(epoch FROM coalesce(case_ttl, '1 day'))));
    times := jsonb_strip_nulls(jsonb_build_object('expires_at', ends_at, 'keep_until', keep_until,
      'takeover_seconds', takeover_seconds, 'case_expires', case_ttl > '0'));
    status := 100;
    IF marks_first THEN
      status := 101;
      IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = local; -- idempotency_set_mark says why
      END IF;
      -- A marked key stays until it gets a response or is settled, unless its claim has a limit.
      keep_until := CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
    END IF;
  END IF;

  FOR tries IN 1..1000 LOOP
    BEGIN
      ignored := CASE WHEN wait_timeout IS NOT NULL THEN set_config('lock_timeout', wait_timeout, true) END;
      IF has_steps THEN -- a rollback brings that row back
        DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND k.response_status = 102
        AND @extschema@.idempotency_is_same_request(k.request_sha256::bytea, sha256);
      END IF;
      INSERT INTO @extschema@.idempotency_keys (principal_id, key, action, request_sha256,
        response_status, response_body, resource_id, created_at, expires_at)
      VALUES (principal, id, action, sha256,
        status, times, attempt, called_at, coalesce(keep_until, ends_at))
      ON CONFLICT (principal_id, key) DO NOTHING
      RETURNING ctid INTO place;
      ignored := CASE WHEN wait_timeout IS NOT NULL THEN set_config('lock_timeout', '0', true) END;
    EXCEPTION WHEN lock_not_available OR foreign_key_violation OR unique_violation THEN
      GET STACKED DIAGNOSTICS error_message = MESSAGE_TEXT, error_detail = PG_EXCEPTION_DETAIL, error_context = PG_EXCEPTION_CONTEXT;
      -- From PostgreSQL 19 on, the check of the foreign key runs no statement. A wait for a key is then known by the name of our table, which the
      -- context has in front of our own statement.
      IF SQLSTATE = '55P03' AND (error_context LIKE '%FOR KEY SHARE%' OR current_setting('server_version_num')::integer >= 190000
        AND strpos(split_part(error_context, '@extschema@.idempotency_keys', 1), 'idempotency_keys') = 0)
      THEN
        RAISE; -- it waited for the row of the principal
      ELSIF SQLSTATE = '23505' THEN
        IF error_detail NOT LIKE '%(principal_id, key)=%' THEN
          RAISE; -- an index of the owner's
        END IF;
        RAISE serialization_failure USING MESSAGE = 'another request inserted this key at the same moment',
          DETAIL = 'A unique index on the table idempotency_keys is being built.', HINT = 'Run the transaction again.';
      ELSIF is_http THEN
        result.outcome := CASE SQLSTATE WHEN '55P03' THEN 'waited' ELSE 'unknown_principal' END;
        RETURN result;
      ELSIF SQLSTATE = '55P03' THEN
        RAISE SQLSTATE 'IK001' USING MESSAGE = 'the first request with this key is still running',
          DETAIL = 'Another transaction is using the key, and the wait for it reached lock_timeout.', HINT = 'Roll back, and retry later with the same key.';
      END IF;
      RAISE foreign_key_violation USING MESSAGE = error_message, DETAIL = error_detail, HINT = 'Insert the principal first, or pass the id of an existing one.';
    END;
    IF FOUND THEN
      IF deadline IS NOT NULL THEN
        -- The clock is read again, since the cleanup may have deleted the key meanwhile.
        IF has_steps IS NULL AND (is_too_new OR coalesce(at, clock_timestamp()) >= deadline) THEN
          DELETE FROM @extschema@.idempotency_keys AS k
          WHERE k.principal_id = principal AND k.key = id;
          result.outcome := CASE WHEN is_too_new THEN 'too_new' ELSE 'too_old' END;
          RETURN result;
        END IF;
      END IF;
      ignored := set_config('idempotency_claim.place', place::text, true);
      RETURN ('started', NULL, NULL, NULL, ends_at, called_at, has_steps)::@extschema@.idempotency_claim_result;
    END IF;

    SELECT k.*, k.state <> 'completed' AND k.response_status IS NOT DISTINCT FROM 0 AS is_ours INTO stored
    FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
    IF NOT FOUND THEN
      CONTINUE; -- it was deleted in between
    ELSIF stored.expires_at <= called_at AND NOT stored.is_ours
      AND (stored.created_at = before OR current_setting('transaction_isolation') = 'serializable') THEN
      -- The function keeps the planner from the index on expires_at, in which it would read all expired keys.
      DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND timestamptz_le(k.expires_at, called_at);
      CONTINUE;
    END IF;
    result.outcome := CASE
      WHEN stored.state <> 'completed' THEN 'in_progress'
      WHEN @extschema@.idempotency_is_same_request(stored.request_sha256::bytea, sha256) THEN 'replay'
      WHEN @extschema@.idempotency_is_comparable(stored.request_sha256::bytea, sha256) THEN 'reuse'
      ELSE 'other_secret'
    END;
    IF result.outcome <> 'replay' THEN
      result.created_at := stored.created_at;
      RETURN result;
    ELSIF stored.response_status IS DISTINCT FROM 102 THEN
      result := ('replay', stored.response_status, stored.response_body, stored.resource_id, stored.expires_at, stored.created_at, NULL);
      RETURN result;
    END IF;
    has_steps := true;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING MESSAGE = 'table idempotency_keys does not keep the key', DETAIL = 'Its row was neither inserted nor found, 1000 times.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_claim(
  uuid, uuid, text, bytea, interval, timestamptz, boolean, uuid, uuid, boolean) IS
'Internal: claims a key, or says why the request cannot have it.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_answer(outcome text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF outcome = 'too_old' THEN
    RAISE SQLSTATE 'IK006' USING MESSAGE = 'the key is too old', DETAIL = 'It is unknown and older than its ttl, so its first request may have been forgotten.',
      HINT = 'Check whether the first request took effect before you use a new key.';
  ELSIF outcome = 'too_new' THEN
    RAISE SQLSTATE 'IK006' USING MESSAGE = 'the time in the key is too far ahead', DETAIL = 'It is more than one ttl after the time of the server.',
      HINT = 'Correct the clock of the client.';
  ELSIF outcome = 'other_secret' THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the key is stored under another secret',
      DETAIL = 'A library has keyed its fingerprint, '
        'so this request cannot be compared with the first one.',
      HINT = 'Send the request through a library that has the same secret.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require_answer(text) IS
'Internal: raises the error for an outcome of a claim that idempotency_begin cannot return.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_begin(principal_id uuid, key uuid, action text, request_sha256 bytea, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS @extschema@.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  claim @extschema@.idempotency_claim_result := @extschema@.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, key);
  ignored text;
BEGIN
  IF claim.outcome = 'started' THEN
    ignored := @extschema@.idempotency_watch_client() || @extschema@.idempotency_limit_idle_time();
  ELSE
    PERFORM @extschema@.idempotency_require_answer(claim.outcome);
  END IF;
  RETURN (claim.outcome, claim.response_status, claim.response_body, claim.resource_id, claim.expires_at);
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_size(bytes integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  largest bigint := pg_size_bytes(@extschema@.idempotency_setting('response_limit'::text));
BEGIN
  IF bytes > largest THEN
    RAISE program_limit_exceeded USING MESSAGE = 'the response is too large to be stored',
      DETAIL = format('It has %s bytes, and idempotency.response_limit allows %s.', bytes, largest),
      HINT = 'Return the id of the resource instead of its content, or set idempotency.response_limit higher.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_size(integer) IS
'Internal: raises an error if a response is larger than response_limit.';

-- Usually the row is that of the last claim. A search in the index would make SERIALIZABLE transactions conflict with the requests of other keys, and so would
-- a scan of a small table. Returns NULL if the row was deleted with its principal.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_place(principal uuid, id uuid) RETURNS tid LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
  place tid := nullif(current_setting('idempotency_claim.place', true), '');
BEGIN
  PERFORM FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place AND (k.principal_id, k.key, k.state, k.response_status) = (principal, id, 'in_progress', 0);
  IF NOT FOUND THEN
    SELECT k.ctid INTO place FROM @extschema@.idempotency_keys AS k WHERE (k.principal_id, k.key, k.state, k.response_status) = (principal, id, 'in_progress', 0);
  END IF;
  IF place IS NULL THEN
    IF current_setting('idempotency_claim.place', true) <> '' AND @extschema@.idempotency_principal_is_deleted('@extschema@.idempotency_keys'::regclass, principal) THEN
      RETURN NULL;
    END IF;
    RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress',
      DETAIL = 'Only the transaction that started a key can complete it, and only once.',
      HINT = 'Call idempotency_begin first, and complete the key if the outcome is started.';
  END IF;
  RETURN place;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_place(uuid, uuid) IS
'Internal: finds the row of a key that this transaction started.';

-- A negative status says that response_body is a whole response: {"headers": {NAME: VALUE}, "body": TEXT}, or "base64" in place of "body".
-- The row of an attempt with own commits needs expiry, when its response will expire. claim is that of idempotency_close.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_store(
  principal_id uuid, key uuid, response_status integer, response_body jsonb, resource_id uuid,
  expiry timestamptz DEFAULT NULL, claim jsonb DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
  place tid := nullif(current_setting('idempotency_claim.place', true), '');
  writer xid;
BEGIN
  FOR tries IN 1..2 LOOP
    -- A request may outlive its ttl. The life of its key then starts now, so that a retry still finds the response.
    UPDATE @extschema@.idempotency_keys AS k
    SET state = 'completed', response_status = $3, response_body = $4, resource_id = $5,
      expires_at = CASE
        WHEN coalesce(expiry, k.expires_at) > clock_timestamp() THEN coalesce(expiry, k.expires_at)
        ELSE clock_timestamp() + make_interval(secs => extract(epoch FROM coalesce(expiry, k.expires_at) - k.created_at))
      END
    WHERE k.ctid = place AND k.principal_id = $1 AND k.key = $2
    AND (k.response_status = 0 OR expiry IS NOT NULL)
    RETURNING k.xmin INTO writer;
    IF FOUND THEN
      RETURN writer <> xid(pg_current_xact_id());
    END IF;
    place := @extschema@.idempotency_place($1, $2);
    IF place IS NULL THEN
      PERFORM @extschema@.idempotency_require_no_retry('@extschema@'::regnamespace, $1, claim);
      RETURN false;
    END IF;
  END LOOP;
  RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress', DETAIL = 'Its row is there, but could not be updated.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store(
  uuid, uuid, integer, jsonb, uuid, timestamptz, jsonb) IS
'Internal: completes a key, and returns whether it did so inside of a savepoint.';

-- client/core/final_status.hpp has the same list for C++. The planner puts it in the place of each call.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_final_errors() RETURNS integer[] LANGUAGE sql IMMUTABLE
RETURN ARRAY[400, 403, 404, 409, 410, 412, 413, 415, 422];

COMMENT ON FUNCTION @extschema@.idempotency_final_errors() IS
'Internal: the statuses of the errors that are stored.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_complete(principal_id uuid, key uuid, response_status integer, response_body jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF $3 IS NULL THEN
    PERFORM @extschema@.idempotency_require('response_status', NULL);
  ELSIF $3 NOT BETWEEN 200 AND 299 AND $3 <> ALL (@extschema@.idempotency_final_errors()) THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = format('status %s is not final', $3),
      DETAIL = (
        SELECT format('Final are 200 to 299, %s and %s.', array_to_string(trim_array(errors, 1), ', '), errors[cardinality(errors)])
        FROM @extschema@.idempotency_final_errors() AS errors),
      HINT = 'ROLLBACK, so that a retry runs the operation again.';
  END IF;
  PERFORM @extschema@.idempotency_check_size(pg_column_size($4)), @extschema@.idempotency_store($1, $2, $3, $4, $5);
  RETURN $4;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_save_final(principal_id uuid, key uuid, action text, request_sha256 bytea, response_status integer, response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS @extschema@.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  claim @extschema@.idempotency_claim_result;
  result @extschema@.idempotency_begin_result;
BEGIN
  IF response_status BETWEEN 200 AND 299 THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = 'idempotency_save_final stores errors only', DETAIL = 'A success has to commit together with its effect.',
      HINT = 'Call idempotency_complete for it.';
  END IF;
  claim := @extschema@.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, key);
  PERFORM @extschema@.idempotency_require_answer(claim.outcome);
  result := (claim.outcome, claim.response_status, claim.response_body, claim.resource_id, claim.expires_at);
  IF result.outcome = 'started' THEN
    PERFORM @extschema@.idempotency_complete(principal_id, key, response_status, response_body, resource_id);
    result := ('replay', response_status, response_body, resource_id, result.expires_at);
  END IF;
  RETURN result;
END
$$;

-- This trigger runs with the rights of the owner, from whom only a forced policy hides a row.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_completed() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
  place tid;
  has_policies boolean;
  earlier_principal text;
BEGIN
  has_policies := row_security_active(TG_RELID);
  PERFORM FROM pg_class WHERE oid = TG_RELID AND pg_has_role(relowner, CURRENT_USER, 'MEMBER');
  IF NOT FOUND OR TG_RELID IS DISTINCT FROM to_regclass('@extschema@.idempotency_keys') THEN
    RAISE insufficient_privilege USING MESSAGE = 'the functions of pg_idempotency do not belong to the owner of the table idempotency_keys',
      DETAIL = 'The table has a new owner, or the schema a new name.',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  END IF;
  place := currtid2('@extschema@.idempotency_keys', NEW.ctid); -- of the newest version of the row; see idempotency_place
  IF has_policies THEN
    -- A row that was never updated is still open, or was deleted. Only a look at it tells which.
    IF place = NEW.ctid AND NOT EXISTS (
      SELECT FROM pg_policy, unnest(polroles) AS role, pg_get_expr(polqual, polrelid) AS condition
      WHERE polrelid = TG_RELID AND polpermissive AND polcmd IN ('r', '*') AND (role = 0 OR pg_has_role(role, 'USAGE'))
      AND (condition NOT LIKE '%expires_at%' OR condition LIKE '%principal_id%')) -- not the policy for the cleanup
    THEN
      RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key may still be in progress',
        DETAIL = 'It has no response, and row-level security hides it from the owner of the table, who checks that.',
        HINT = format('Let the policy for app.principal apply to %I too, as with: '
          'ALTER POLICY own_keys ON %s TO PUBLIC;', CURRENT_USER, '@extschema@.idempotency_keys');
    END IF;
    earlier_principal := current_setting('app.principal', true);
    PERFORM set_config('app.principal', NEW.principal_id::text, true);
  END IF;
  PERFORM FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place AND k.state = 'in_progress'
  AND coalesce(k.response_status, 0) NOT IN (100, 101); -- those of an attempt with own commits
  IF FOUND THEN
    RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key is still in progress', DETAIL = 'This transaction started a key and did not complete it.',
      HINT = 'Call idempotency_complete or idempotency_end_request before COMMIT, or ROLLBACK.';
  ELSIF has_policies THEN
    PERFORM set_config('app.principal', earlier_principal, true);
  END IF;
  RETURN NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_completed() IS
'Internal: the trigger that refuses a COMMIT while a started key has no response.';

CREATE CONSTRAINT TRIGGER idempotency_check_completed AFTER INSERT OR UPDATE ON @extschema@.idempotency_keys DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW WHEN (NEW.response_status = 0) EXECUTE FUNCTION @extschema@.idempotency_check_completed();

-- A UUIDv8 with bits of the SHA-256 of the parts, each with its length.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_key(VARIADIC parts text[]) RETURNS uuid LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  part text;
  bytes bytea := '';
  hash bytea;
BEGIN
  IF array_position(parts, NULL) IS NOT NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'parts must have values, and none of them null', HINT = 'Use coalesce for a value that may be null.';
  ELSIF parts IS NULL OR cardinality(parts) = 0 THEN
    RETURN NULL;
  END IF;
  FOREACH part IN ARRAY parts LOOP
    bytes := bytes || convert_to(concat(length(convert_to(part, 'UTF8')), ':', part), 'UTF8');
  END LOOP;
  hash := sha256(bytes);
  hash := set_byte(set_byte(hash, 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128);
  RETURN encode(substr(hash, 1, 16), 'hex')::uuid;
END
$$;
-- Defines, lists, counts and prolongs the keys whose outcome is unknown, which are the open cases.
-- sql/requests/own_commits.sql describes the row of such a key, and sql/operations/settle.sql
-- settles it.

-- Returns the state of a key in progress:
--
--   running   the handler has not responded, and its takeover_after has not passed
--   free      it has committed no write, so a retry can run
--   finished  it has written and responded, but the response could not be stored
--   unknown   it has written, and has then failed or gone silent
--
-- silent_since comes from the caller's takeover_after, which can only add to the attempt's own
-- time. So no session takes a slow request for dead too early, and an operator can still allow more
-- time.
--
-- The lookup, the count and the cleanup run as the table's owner, so they must not call this
-- function, and have copies of its condition. tests/regress/sql/open_cases.sql shows that all
-- agree.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_state_of_attempt(
  response_status integer, response_body jsonb, created_at timestamptz, silent_since timestamptz)
RETURNS text
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  first_status integer := response_body ->> 'first_status';
  takeover_seconds integer := response_body ->> 'takeover_seconds';
BEGIN
  silent_since := least(clock_timestamp() - takeover_seconds * interval '1s', silent_since);
  RETURN CASE
    WHEN first_status IS NULL AND created_at > silent_since THEN 'running'
    WHEN response_status IS DISTINCT FROM 101 THEN 'free'
    WHEN first_status < 500 AND first_status <> 408 THEN 'finished'
    ELSE 'unknown'
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_state_of_attempt(
  integer, jsonb, timestamptz, timestamptz) IS
'Internal: whether an attempt is running, has left its key free, has finished, or is unknown.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_warn_of_hidden_keys(keys regclass, listed text)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF row_security_active(keys) AND NOT (
    SELECT coalesce(
      bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
    FROM pg_policy
    WHERE polrelid = keys AND polcmd IN ('r', '*')
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE WARNING 'row-level security can hide % from this role', listed USING
      DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
      HINT = 'Use a role with BYPASSRLS, or give this role a policy FOR SELECT USING (true).';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_warn_of_hidden_keys(regclass, text) IS
'Internal: warns if a list that the calling role reads from the keys can be incomplete.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unknown_outcomes()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, created_at timestamptz, first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  keys regclass := home || '.idempotency_keys';
  silent_since timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_warn_of_hidden_keys($1, $2)', home)
  USING keys, text 'open cases';
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  -- MATERIALIZED keeps our function on this server, because a worker of Citus may not have it.
  RETURN QUERY EXECUTE format($query$
    WITH marked AS MATERIALIZED (
      SELECT principal_id, key, action, created_at, response_body
      FROM %s
      WHERE state = 'in_progress' AND response_status = 101)
    SELECT principal_id, key, action, created_at, (response_body ->> 'first_status')::integer
    FROM marked
    WHERE %s.idempotency_state_of_attempt(
      101, response_body, created_at, $1) = 'unknown'
    ORDER BY created_at$query$, keys, home)
  USING silent_since;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unknown_outcomes() IS
'Lists the keys whose handler committed a write and then failed or went silent, so their retries '
'get `outcome_unknown`. `first_status` is null if there was no response. Reads the whole table. '
'Example: SELECT key, action FROM idempotency_unknown_outcomes();';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_silent_since()
RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN pg_catalog.timezone('UTC', pg_catalog.timezone('UTC', pg_catalog.clock_timestamp())
  OPERATOR(pg_catalog.-)
  @extschema@.idempotency_setting('takeover_after'::pg_catalog.text)::pg_catalog.interval);

COMMENT ON FUNCTION @extschema@.idempotency_silent_since() IS
'Internal: an attempt that began at this time or earlier no longer counts as running.';

-- idempotency_open_cases runs this function with the privileges of the table's owner. So this
-- function must not call other functions of pg_idempotency, which the schema's owner could replace.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_count_open_cases(keys regclass, silent_since timestamptz)
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), nullif(min(expires_at), 'infinity')
    FROM (
      SELECT created_at, expires_at, (response_body ->> 'first_status')::integer AS first_status,
        (response_body ->> 'takeover_seconds')::integer * interval '1s' AS takeover_after
      FROM %s
      WHERE response_status = 101 AND state = 'in_progress'
      OFFSET 0) AS marked -- so that no cast meets the body of a stored response
    WHERE coalesce(first_status >= 500 OR first_status = 408,
      created_at <= least($2 - takeover_after, $1))$query$, keys)
  USING silent_since, clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_count_open_cases(regclass, timestamptz) IS
'Internal: the part of idempotency_open_cases that both installations share.';

-- Reads a key for an operator. Its state is null if there is no such key, settled, in_steps or
-- finished if it is completed, and otherwise that of its attempt. For row-level security, this
-- function sets app.principal, which the caller has to restore.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_read_key(
  home regnamespace, principal uuid, id uuid, for_update boolean,
  OUT state text, OUT action text, OUT created_at timestamptz, OUT expires_at timestamptz,
  OUT times jsonb)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer;
BEGIN
  PERFORM set_config('app.principal', principal::text, true);
  EXECUTE format($query$
    SELECT state, action, created_at, expires_at,
      CASE state WHEN 'in_progress' THEN response_body END, response_status
    FROM %s.idempotency_keys
    WHERE principal_id = $1 AND key = $2
    %s$query$, home, CASE WHEN for_update THEN 'FOR UPDATE' END)
  INTO state, action, created_at, expires_at, times, status
  USING principal, id;
  IF state = 'in_progress' THEN
    EXECUTE format(
      'SELECT %1$s.idempotency_state_of_attempt($1, $2, $3, %1$s.idempotency_silent_since())', home)
    INTO state
    USING status, times, created_at;
  ELSIF state = 'completed' THEN
    state := CASE
      WHEN starts_with(action, '(settled) ') THEN 'settled'
      WHEN status = 102 THEN 'in_steps'
      ELSE 'finished'
    END;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_key(regnamespace, uuid, uuid, boolean) IS
'Internal: reads a key and its state, for the functions that change an open case.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_prolong_cases(ttl interval)
RETURNS bigint
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  earlier_principal text := current_setting('app.principal', true);
  keep_until timestamptz := clock_timestamp() + ttl;
  listed record;
  held record;
  cases bigint := 0;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF (ttl > '0') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'ttl must be positive',
      DETAIL = 'It is the time from now for which the open cases are kept.',
      HINT = 'Pass an interval such as ''30 days''.';
  END IF;
  -- We go key by key, because row-level security lets a role change one principal's keys at a time.
  FOR listed IN EXECUTE format('SELECT * FROM %s.idempotency_unknown_outcomes()', home) LOOP
    EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
    INTO held
    USING home, listed.principal_id, listed.key;
    CONTINUE WHEN held.state IS DISTINCT FROM 'unknown';
    cases := cases + 1;
    -- A case that never expires needs a later keep_until too, for the redirects that lead to it.
    CONTINUE WHEN keep_until <= coalesce(
      nullif(held.expires_at, 'infinity'), (held.times ->> 'keep_until')::timestamptz);
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET expires_at = $3, response_body = $4
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING listed.principal_id, listed.key, greatest(held.expires_at, keep_until),
      held.times || jsonb_build_object('keep_until', keep_until);
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), listed.principal_id, listed.key;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN cases;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_prolong_cases(interval) IS
'Keeps each open case, and the stored redirects that led to it, for at least `ttl` from now. '
'Returns the number of cases, which expire only if `unknown_outcome_ttl` is set. A stored 307 or '
'308 otherwise expires with its ttl, or after a day if that is longer, and a later retry of its '
'URL runs again. Reads the whole table. '
'Example: SELECT idempotency_prolong_cases(''30 days'');';
-- Lists and counts the requests in steps that have finished a step, but have no response yet. A
-- retry can finish such a request, so it is no open case. But if no retry comes, its card may be
-- charged without a payment to show for it.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unfinished_requests()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, age interval, finished_steps text[],
  expires_at timestamptz)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_nestloop = off -- statistics from before an outage expect hardly any such requests
SET jit = off
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  keys regclass := home || '.idempotency_keys';
BEGIN
  EXECUTE format('SELECT %s.idempotency_warn_of_hidden_keys($1, $2)', home)
  USING keys, text 'unfinished requests';

  -- A step has the fingerprint of its request, and that request's action before its own name. Equal
  -- requests with different keys share both, so only the step's key tells whose it is. That key is
  -- derived from the one that the client has sent, which can be up to 20 redirects earlier.
  -- MATERIALIZED keeps our functions on this server, because a worker of Citus may not have them.
  RETURN QUERY EXECUTE format($query$
    WITH request AS MATERIALIZED (
      SELECT principal_id, key, regexp_replace(action, '^[(]header[)] ', '') AS action,
        request_sha256, created_at, expires_at
      FROM %1$s
      WHERE state = 'completed' AND response_status = 102
    ), step AS MATERIALIZED (
      SELECT principal_id, key, action, request_sha256, created_at
      FROM %1$s
      WHERE (principal_id, request_sha256) IN (SELECT principal_id, request_sha256 FROM request)
    ), earlier AS MATERIALIZED (
      SELECT principal_id, key AS request_key, %2$s.idempotency_key_in_chain(key, -redirects) AS key
      FROM request, generate_series(0, 20) AS redirects
    ), sent AS MATERIALIZED (
      SELECT principal_id, request_key AS key, earlier.key AS sent_key
      FROM earlier
      JOIN %1$s USING (principal_id, key)
    ), possible AS MATERIALIZED (
      SELECT principal_id, key AS request_key, name, %2$s.idempotency_key(
        VARIADIC ARRAY[principal_id::text, sent_key::text, 'step ' || name]) AS key
      FROM request
      JOIN sent USING (principal_id, key)
      JOIN (SELECT DISTINCT principal_id, request_sha256, action FROM step) AS named
        USING (principal_id, request_sha256),
        substr(named.action, length(request.action) + 2) AS name
      WHERE starts_with(named.action, request.action || ' ')
    ), finished AS (
      SELECT principal_id, request_key AS key, array_agg(name ORDER BY created_at, name) AS steps
      FROM possible
      JOIN step USING (principal_id, key)
      GROUP BY principal_id, request_key)
    SELECT principal_id, key, action, $1 - created_at, coalesce(steps, '{}'), expires_at
    FROM request
    LEFT JOIN finished USING (principal_id, key)
    ORDER BY created_at, key$query$, keys, home)
  USING clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unfinished_requests() IS
'Lists the requests in steps that have finished a step but have no response, the oldest first. '
'Young ones may still be running. They expire like other keys. Reads the whole table. '
'Example: SELECT key, age, finished_steps FROM idempotency_unfinished_requests();';

-- idempotency_unfinished_stats runs this function with the privileges of the table's owner. So this
-- function must not call other functions of pg_idempotency, which the schema's owner could replace.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_count_unfinished(keys regclass, silent_since timestamptz)
RETURNS TABLE (requests bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), min(expires_at)
    FROM %s
    WHERE state = 'completed' AND response_status = 102 AND created_at <= $1$query$,
    keys)
  USING silent_since, clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_count_unfinished(regclass, timestamptz) IS
'Internal: the part of idempotency_unfinished_stats that both installations share.';
-- Finds a request by its user and key, as given in a support ticket, and says what has become of
-- it.
--
-- idempotency_lookup runs idempotency_read_request with the privileges of the table's owner. So
-- idempotency_read_request must not call other functions of pg_idempotency, which the schema's
-- owner could replace. It therefore derives principals and keys by itself, as idempotency_open does
-- with the key_format text. That works under every key_format, because the format decides only
-- which keys are accepted, and not which UUID a key gets.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_read_request(
  keys regclass, silent_since timestamptz, user_id text, header text, tenant text, guest boolean)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  a_uuid constant text := '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  -- This query computes the same UUID as idempotency_key, from the array of parts in $1.
  derive constant text := $query$
    SELECT encode(substr(set_byte(set_byte(hash,
      6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 1, 16), 'hex')::uuid
    FROM (
      SELECT sha256(
        string_agg(convert_to(length(bytes) || ':', 'UTF8') || bytes, '' ORDER BY place))
      FROM unnest($1) WITH ORDINALITY AS parts (part, place), convert_to(part, 'UTF8') AS bytes
      WHERE part IS NOT NULL) AS hashed (hash)$query$;
  read_key constant text := format($query$
    SELECT key::uuid, action::text, created_at::timestamptz, state = 'completed' AS is_completed,
      response_status::integer, resource_id::uuid, expires_at::timestamptz,
      CASE state WHEN 'in_progress' THEN (response_body ->> 'first_status')::integer END
        AS first_status,
      CASE state WHEN 'in_progress' THEN (response_body ->> 'takeover_seconds')::integer END
        AS takeover_seconds
    FROM %s
    WHERE principal_id = $1 AND key = ANY ($2)$query$, keys);
  given text := btrim(header, E' \t\r\n');
  is_uuid boolean := user_id COLLATE "C" ~* a_uuid;
  key uuid;
  id text;
  derived uuid;
  tenants text[] := ARRAY[tenant];
  principals uuid[];
  stored_keys uuid[];
  earlier_principal text := current_setting('app.principal', true);
  found record;
  followed record;
BEGIN
  IF coalesce(user_id, '') = '' OR coalesce(given, '') = '' THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'user_id and key must not be null or empty',
      DETAIL = 'A key belongs to a user, so it takes both to find a request.',
      HINT = 'Pass the id that your service passes, and the key as the client has sent it.';
  END IF;

  -- A quoted key (RFC 9651) can have escapes, and parameters after it.
  given := coalesce(
    regexp_replace(substring(given FROM E'^"((?:[^"\\\\]|\\\\.)*)"'), E'\\\\(.)', E'\\1', 'g'),
    given);
  IF given COLLATE "C" ~* a_uuid AND given <> '00000000-0000-0000-0000-000000000000' THEN
    key := given;
  ELSE
    EXECUTE derive INTO key USING ARRAY[given];
  END IF;

  -- For an empty tenant, a library passes a hash, the empty text, or no tenant.
  IF tenant = '' THEN
    EXECUTE derive INTO derived USING ARRAY['user', ''];
    tenants := ARRAY[derived::text, '', NULL];
  END IF;
  FOREACH tenant IN ARRAY tenants LOOP
    -- A user id that is a UUID is usually the principal itself. But an application may hash every
    -- user id into a principal, so we try both.
    IF is_uuid AND tenant IS NULL AND guest IS NOT TRUE THEN
      principals := principals || user_id::uuid;
    END IF;
    EXECUTE derive INTO derived
    USING CASE
      WHEN guest THEN ARRAY['guests', tenant]
      ELSE ARRAY['user', tenant, CASE WHEN is_uuid THEN user_id::uuid::text ELSE user_id END]
    END;
    principals := principals || derived;
  END LOOP;

  IF guest THEN
    -- The libraries pass the hash of a guest's id. The caller may have the id or the hash.
    FOREACH id IN ARRAY ARRAY[encode(sha256(convert_to(user_id, 'UTF8')), 'hex'), user_id] LOOP
      EXECUTE derive INTO derived USING ARRAY['guest', id, key::text];
      stored_keys := stored_keys || overlay(overlay(derived::text
        PLACING left(key::text, 15) FROM 1) PLACING substr(key::text, 20, 1) FROM 20)::uuid;
    END LOOP;
  ELSE
    stored_keys := ARRAY[key];
  END IF;

  FOREACH principal_id IN ARRAY principals LOOP
    PERFORM set_config('app.principal', principal_id::text, true); -- for row-level security
    EXECUTE read_key INTO found USING principal_id, stored_keys;
    EXIT WHEN found.key IS NOT NULL;
  END LOOP;
  -- If the client has followed a redirect, that request has the key of idempotency_key_in_chain.
  WHILE coalesce(found.first_status, abs(found.response_status)) IN (307, 308) LOOP
    key := left(found.key::text, 24) || right(encode(int8send(
      ('x' || right(found.key::text, 12))::bit(48)::bigint + x'9e3779b97f4b'::bigint), 'hex'), 12);
    EXECUTE read_key INTO followed USING principal_id, ARRAY[key];
    EXIT WHEN followed.key IS NULL;
    found := followed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  silent_since :=
    least(clock_timestamp() - make_interval(secs => found.takeover_seconds), silent_since);
  IF found.key IS NULL THEN
    principal_id := NULL;
    outcome := 'not_found';
    meaning := 'This does not show that nothing has happened. The request may be running in one '
      'transaction, have failed or expired, or have another user or tenant.';
  ELSIF starts_with(found.action, '(settled) ') THEN
    outcome := 'settled';
    meaning := 'Its outcome was unknown, and an operator has stored this response.';
  ELSIF found.is_completed AND found.response_status = 102 THEN
    outcome := 'in_progress';
    meaning := 'Some of its steps are done, and a retry runs the others.';
  ELSIF found.is_completed THEN
    outcome := 'completed';
    meaning := 'The request has finished with this status, and retries do not run it again.';
  ELSIF found.response_status = 101
    AND found.first_status < 500 AND found.first_status <> 408
  THEN
    outcome := 'completed';
    meaning := 'The request has finished with this status, but its response could not be stored.';
  ELSIF found.first_status IS NULL AND found.created_at > silent_since THEN
    outcome := 'in_progress';
    meaning := 'The request is running, or its process has died a short time ago.';
  ELSIF found.response_status = 101 THEN
    outcome := 'unknown';
    meaning := 'The request may have changed something, and did not finish. Check your data, '
      'then resolve or release the key.';
  ELSE
    outcome := 'in_progress';
    meaning := 'The request did not finish, and we saw no write. A retry runs it again.';
  END IF;
  IF found.expires_at <= clock_timestamp() AND found.response_status <> 100 THEN
    meaning := 'The key has expired, so a retry would run the request again. Check your data, and '
      'do not let the client retry.';
  END IF;

  stored_key := found.key;
  action := regexp_replace(found.action, '^([(](settled|header)[)] )+', '');
  created_at := found.created_at;
  status := CASE
    WHEN found.is_completed THEN nullif(abs(found.response_status), 102)
    ELSE found.first_status
  END;
  -- While a key is in progress, resource_id holds the id of the attempt. We hide that id, because
  -- whoever knows it can mark the key.
  resource_id := CASE WHEN found.is_completed THEN found.resource_id END;
  RETURN NEXT;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_request(
  regclass, timestamptz, text, text, text, boolean) IS
'Internal: the part of idempotency_lookup that both installations share.';
-- Finds stored secrets. Stage and the SQL functions store plain responses, so a token stays in our
-- table unless its operation marks it as a one-time secret. A path is readable in every row.
--
-- idempotency_stored_secrets runs idempotency_search_secrets with the privileges of the table's
-- owner. So idempotency_search_secrets must not call other functions of pg_idempotency, which the
-- schema's owner could replace. Nor may it return anything that comes from a response, or a
-- token from a path.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_search_secrets(keys regclass, sample integer)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
  -- We examine only a sample of the responses. The limit per action keeps a busy route from filling
  -- that sample, and the limits on size keep large responses from making this function slow.
  responses_per_action constant integer := 10;
  responses_in_all constant integer := 1000;
  characters_per_response constant integer := 65536;
  stored_bytes_per_response constant integer := 262144;
  table_bytes_to_read constant integer := 64 * 1024 * 1024;
  labels constant text := '^(?:[(](?:settled|header|draft|no effect)[)] )+';
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  -- Such a segment can also be a route's name. A token can consist of words too, so we print only
  -- well-known names.
  a_known_name constant text := '(?:(?:v[0-9](?:[.][0-9]|alpha[0-9]?|beta[0-9]?)|oauth[12]|[23]fa'
    '|3ds|s3|ec2)(?:[_-][a-z]{1,12})?|[A-Za-z_-]*(?:[Tt]oken|secret|Secret|[Cc]redential|[Kk]ey'
    '|[Pp]assword|[Ss]ession)s?)(?:[/ ]|$)';
  a_hidden_segment constant text := '(?!/' || a_known_name || ')' || an_id;
  -- A segment counts as a token if it looks random and is longer than the usual ids. After a name
  -- such as "invitations", 20 characters are enough. A UUID counts as an id.
  a_token constant text := '/[^/ ]*[A-Za-z0-9]{32}'
    '|/(?=[^/ ]*[A-Z])(?=[^/ ]*[a-z])(?=[^/ ]*[0-9])[A-Za-z0-9_.-]{32}'
    '|(?:[Tt]oken|[Kk]ey|secret|passw|invit|reset|confirm|verif)[^/ ]*/'
    '(?![0-9A-Fa-f]{8}-)(?=[^/ ]*[0-9A-Z])[^/ ]{20}';
  secret_name constant text := '(token|secret|passw|passphrase|api.?key|private.?key|credential|jwt'
    '|invit|recovery.?code|backup.?code)';
  -- Maps each reason that we report to a pattern for the text of a response. Case is ignored.
  -- Dollar quotes keep the backslashes independent of standard_conforming_strings.
  signs constant jsonb := jsonb_build_object(
    'a member or header whose name suggests a secret',
      format($re$"[\w-]*%s[\w-]*": *(\[\s*)?"[^"]$re$, secret_name),
    'an element whose name suggests a secret',
      format($re$<[\w:-]*%s[\w-]*(\s[^<>]*[^<>/])?>\s*(<!\[CDATA\[)?[^<\s]{8}$re$, secret_name),
    'a JSON Web Token', $re$eyJ[\w-]{8,}\.[\w-]{8,}\.$re$,
    'a password hash',
      $re$\$(2[aby]|[56y]|argon2|scrypt|bcrypt|pbkdf2)[\w-]*\$|pbkdf2[_:]sha|scrypt:\d$re$,
    'a private key', '-----BEGIN [A-Z ]*PRIVATE KEY',
    'the key of a known service',
      $re$\m([sr]k_(live|test)_|whsec_|gh[pousr]_|xox[bp]-|AKIA)\w{12}$re$,
    'a link with a credential', $re$otpauth://|://[^/\s:"]+:[^/\s@"]+@$re$
      || $re$|[?&](amp;)?[\w-]*(token|signature|secret|key)=[^&"\s]{12}$re$);
  -- A page shows a new key as a whole element, or as the value of an input. We skip hidden inputs,
  -- because every form has one with a CSRF token. Slugs and UUIDs consist of short parts.
  hidden_input constant text := $re$<input\s[^<>]*type=["']?hidden[^<>]*>$re$;
  shown_word constant text := $re$(?:value=["']|>\s*)[\w+=-]{22,}\s*["'<]$re$;
  long_part constant text := '[a-zA-Z0-9]{13}';
  letter_and_digit constant text := '[a-zA-Z][0-9]|[0-9][a-zA-Z]';
  odd_capitals constant text := '[a-z][A-Z]{2}';
  telling_name constant text :=
    $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit|export|backup|config$re$;
  a_file constant text := 'attachment|csv|zip|pdf|octet-stream|spreadsheet';
  a_sealed_body constant text := '/0lLU%'; -- the marker of sql/requests/sealed.sql in base64
  -- The reasons for which we report the response in the row k, or null if it is sealed. A negative
  -- response_status means that response_body holds the whole response, with the members "headers"
  -- and "body" (or "base64"). Otherwise response_body is just the JSON body.
  reasons_of_row constant text := format($sql$(
    SELECT array_remove(ARRAY[
        CASE WHEN body IS NULL THEN 'a response that is too large to be read' END,
        CASE WHEN is_whole AND (body ? 'base64' OR concat(body #>> '{headers,Content-Type}',
          body #>> '{headers,Content-Disposition}') ~* %L) THEN 'a file' END,
        CASE WHEN EXISTS (
          SELECT
          FROM regexp_replace(content COLLATE "C", %L, '', 'gi') AS visible,
            regexp_matches(visible, %L, 'g') AS word
          WHERE word[1] ~ %L AND word[1] ~ %L OR word[1] ~ %L)
        THEN 'a random value in HTML or XML' END,
        CASE WHEN regexp_replace(k.action COLLATE "C", %L, '/*', 'g') ~* %L
        THEN 'the name of the action' END], NULL)
      || ARRAY(SELECT key FROM jsonb_each_text(%L) WHERE content COLLATE "C" ~* value)
    FROM (
      SELECT k.response_status < 0 AS is_whole,
        CASE WHEN pg_column_size(k.response_body) <= %s THEN k.response_body END AS body) AS stored,
      left(CASE WHEN is_whole THEN concat(body -> 'headers', body ->> 'body') ELSE body::text END,
        %s) AS content
    WHERE (body ->> 'base64' LIKE %L) IS NOT TRUE)$sql$,
    a_file, hidden_input, shown_word, letter_and_digit, long_part, odd_capitals, a_hidden_segment,
    telling_name, signs, stored_bytes_per_response, characters_per_response, a_sealed_body);
  -- Under a keyed fingerprint, only the response of an operator is readable.
  has_response constant text := $sql$state = 'completed' AND response_body IS NOT NULL AND CASE
      WHEN substr(request_sha256, 1, 4) = decode('ff494b53', 'hex')
        AND NOT starts_with(action, '(settled) ') THEN false
      WHEN pg_column_size(response_body) > 100 THEN true -- without fetching a large body
      ELSE response_body <> '{"one_time_secret": true}'
    END$sql$;
  table_bytes numeric;
  source text := keys;
  caveat text := 'only these responses were read, and a secret can look like any other value';
  has_body text;
  can_hold_secret text;
  any_response boolean;
  sampled_since timestamptz;
  chosen record;
  actions text[];
  reasons text[];
  found text[];
  read bigint := 0;
BEGIN
  -- Without a table, we return our rules, so that idempotency_remove_secrets needs no copy of them.
  IF keys IS NULL THEN
    RETURN QUERY VALUES ('labels', labels, read), ('an_id', an_id, 0), ('a_token', a_token, 0);
    RETURN;
  ELSIF (sample > 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'sample must be positive',
      DETAIL = 'It is the number of recent keys among which the function looks.',
      HINT = 'Leave it out to use 20,000.';
  END IF;

  -- Of a large table we search the keys that expire last, which are usually the latest. Random
  -- pages add the routes with a shorter ttl. Both queries below have to see the same pages. Open
  -- cases would always be the last to expire, and have no response.
  SELECT sum(pg_relation_size(oid)) INTO table_bytes
  FROM pg_class
  WHERE oid = keys OR oid IN (SELECT relid FROM pg_partition_tree(keys));
  IF table_bytes > table_bytes_to_read THEN
    source := format($query$(
      WITH last AS (
        SELECT %2$s FROM %1$s WHERE expires_at < 'infinity' ORDER BY expires_at DESC LIMIT $1)
      TABLE last
      UNION ALL
      SELECT %2$s FROM %1$s TABLESAMPLE SYSTEM (%3$s) REPEATABLE (%4$s)
      WHERE expires_at < (SELECT min(expires_at) FROM last)) AS sampled$query$,
      keys,
      'principal_id, key, action, request_sha256, state, response_status, response_body, '
        'created_at, expires_at',
      100.0 * table_bytes_to_read / table_bytes, random());
    caveat := caveat
      || '; the table is large, so only random pages and the keys that expire last were searched';
  END IF;

  -- The index on expires_at cannot find the latest keys, because each route can have its own ttl.
  -- So we read the table, and sort only the times, which fit into memory.
  -- Keys without a body or a token, such as messages, would crowd out the responses. If withheld
  -- or sealed responses and open cases fill the whole sample, we try again without them.
  FOREACH has_body IN ARRAY ARRAY['response_body IS NOT NULL', has_response] LOOP
    can_hold_secret := format(
      '(%s OR action LIKE %L AND action COLLATE "C" ~ %L AND action COLLATE "C" ~ %L)',
      has_body, '%/' || repeat('_', 20) || '%', '/[^/ ]{20}', a_token); -- the quick tests first
    EXECUTE format($query$
      SELECT min(created_at), bool_or(has_response)
      FROM (
        SELECT created_at, %s AS has_response FROM %s WHERE %s ORDER BY created_at DESC LIMIT $1
      ) AS recent$query$, has_response, source, can_hold_secret)
    INTO sampled_since, any_response
    USING sample;
    EXIT WHEN any_response IS NOT FALSE;
  END LOOP;

  FOR chosen IN EXECUTE format($query$
    WITH recent AS (
      SELECT principal_id, key, action, created_at, abs(response_status) / 100 = 2 AS is_success,
        %s AS has_response
      FROM %s
      WHERE created_at >= $5 AND %s
      ORDER BY created_at DESC
      LIMIT $1
    ), named AS MATERIALIZED (
      SELECT *, action COLLATE "C" ~ $6 AS has_token,
        regexp_replace(regexp_replace(action COLLATE "C", $7, ''), $2, '/*', 'g') AS route
      FROM recent
    ), numbered AS (
      SELECT *, count(*) FILTER (WHERE has_token) OVER (PARTITION BY route) AS tokens,
        row_number() OVER (
          PARTITION BY route ORDER BY has_response DESC, is_success DESC, created_at DESC)
      FROM named
      WHERE has_response OR has_token
    )
    SELECT principal_id, key, route, has_response,
      CASE row_number WHEN 1 THEN tokens::integer ELSE 0 END AS tokens
    FROM numbered
    WHERE row_number <= $3
    ORDER BY row_number
    LIMIT $4$query$, has_response, source, can_hold_secret)
    USING sample, a_hidden_segment, responses_per_action, responses_in_all, sampled_since, a_token,
      labels
  LOOP
    reasons := reasons || array_fill(text 'a token in the path', ARRAY[chosen.tokens]);
    actions := actions || array_fill(chosen.route::text, ARRAY[chosen.tokens]);
    CONTINUE WHEN NOT chosen.has_response;

    EXECUTE format('SELECT %s FROM %s AS k WHERE principal_id = $1 AND key = $2',
      reasons_of_row, keys)
    INTO found
    USING chosen.principal_id, chosen.key;
    CONTINUE WHEN found IS NULL; -- the response is sealed, or has been deleted meanwhile

    read := read + 1;
    reasons := reasons || found;
    actions := actions || array_fill(chosen.route::text, ARRAY[cardinality(found)]);
  END LOOP;

  RETURN QUERY
  SELECT hit.action, hit.reason, count(*)
  FROM unnest(actions, reasons) AS hit (action, reason)
  GROUP BY 1, 2
  ORDER BY hit.action COLLATE "C", hit.reason COLLATE "C";
  RETURN QUERY SELECT NULL, caveat, read;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_search_secrets(regclass, integer) IS
'Internal: the part of idempotency_stored_secrets that both installations share.';
-- Removes the stored responses of a route, and the tokens in its paths, but keeps its keys used.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_remove_secrets(action text)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
SET enable_nestloop = off -- a loop would read all keys of a principal for each of its keys
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  rules jsonb; -- the regular expressions of idempotency_search_secrets
  pattern text;
  -- These are SQL conditions about the row k.
  fits text;
  holds_secret text;
  can_change text;

  is_stored boolean;
  principals uuid[] := '{NULL}'; -- null stands for all principals at once
  principal uuid;
  changed bigint;
  removed bigint := 0;
  remaining bigint;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF row_security_active(keys) THEN
    IF NOT (
      SELECT coalesce(
        bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
      FROM pg_policy, unnest(polroles) AS role
      WHERE polrelid = keys AND polcmd IN ('r', '*') AND (role = 0 OR pg_has_role(role, 'USAGE')))
    THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'row-level security can hide stored secrets from this role',
        DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
        HINT = 'Use a role with BYPASSRLS, or give this role a policy FOR SELECT USING (true).';
    END IF;
  END IF;

  EXECUTE format('SELECT jsonb_object_agg(action, reason) '
    'FROM %s.idempotency_search_secrets(NULL::regclass, 1)', home)
  INTO rules;
  pattern := regexp_replace(action COLLATE "C", rules ->> 'labels', '');
  IF strpos(pattern, '%') = 0 THEN -- an action, in which "_" is no wildcard
    pattern := regexp_replace(pattern, $re$([_\\])$re$, $re$\\\1$re$, 'g');
  END IF;
  -- The first test is quick, and spares the rows of other routes the regular expression.
  fits := format(
    $sql$k.action LIKE %L AND regexp_replace(k.action COLLATE "C", %L, '') LIKE %L$sql$,
    '%' || pattern, rules ->> 'labels', pattern);

  -- Citus cannot collect a subquery without columns from its workers.
  EXECUTE format('SELECT EXISTS (SELECT 1 FROM %s AS k WHERE %s)', keys, fits) INTO is_stored;
  IF NOT is_stored AND strpos(action, '*') > 0 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'no stored key has this action',
      DETAIL = 'A "*" is not a wildcard here.',
      HINT = 'Write "%" in its place, which stands for any text, as in LIKE.';
  ELSIF NOT is_stored THEN
    RAISE WARNING 'no stored key has this action' USING
      HINT = 'Pass an action as it is stored, or a pattern with "%", as for LIKE.';
  END IF;

  holds_secret := format($sql$%s AND (k.action COLLATE "C" ~ %L
    OR k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}')$sql$,
    fits, rules ->> 'a_token');
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row. An
  -- unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see
  -- sql/requests/labels.sql).
  can_change := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (102, 307, 308)
    AND NOT EXISTS (
      SELECT FROM (
        SELECT DISTINCT principal_id, request_sha256, action FROM %1$s
        WHERE ($1 IS NULL OR principal_id = $1)
        AND response_status BETWEEN 100 AND 102) AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
      AND starts_with(k.action, regexp_replace(request.action, %2$L, '') || ' '))
    AND NOT EXISTS (
      SELECT FROM %1$s AS step
      WHERE step.principal_id = k.principal_id AND step.request_sha256 = k.request_sha256
      AND step.action LIKE %3$L AND step.action COLLATE "C" ~ %4$L
      AND starts_with(step.action, regexp_replace(k.action, %2$L, '') || ' '))$sql$,
    keys, rules ->> 'labels', '%' || pattern || ' %', rules ->> 'a_token');

  IF row_security_active(keys) THEN
    -- The policy for updates allows only one principal at a time.
    EXECUTE format('SELECT array_agg(DISTINCT principal_id) FROM %s AS k WHERE %s',
      keys, holds_secret)
    INTO principals;
  END IF;

  FOREACH principal IN ARRAY coalesce(principals, '{}') LOOP
    PERFORM set_config('app.principal', coalesce(principal::text, earlier_principal), true);
    -- A success gets the placeholder of the rule one_time_secret, which needs a 2xx. An error only
    -- loses its body and headers, because the placeholder would tell the client that it succeeded.
    EXECUTE format($query$
      UPDATE %s AS k
      SET response_status = CASE
          WHEN abs(response_status) / 100 = 3 AND response_body IS NOT NULL THEN 200
          ELSE abs(response_status)
        END,
        response_body = CASE
          WHEN abs(response_status) < 400 AND response_body IS NOT NULL
          THEN jsonb '{"one_time_secret": true}'
        END,
        action = CASE
          WHEN action COLLATE "C" ~ $2 THEN regexp_replace(action COLLATE "C", $3, '/*', 'g')
          ELSE action
        END
      WHERE ($1 IS NULL OR principal_id = $1) AND %s AND %s$query$, keys, holds_secret, can_change)
    USING principal, rules ->> 'a_token', rules ->> 'an_id';
    GET DIAGNOSTICS changed = ROW_COUNT;
    removed := removed + changed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  EXECUTE format('SELECT count(*) FROM %s AS k WHERE %s', keys, holds_secret) INTO remaining;
  IF remaining > 0 THEN
    RAISE WARNING 'keys of this action that may still hold a secret: %', remaining USING
      DETAIL = 'A key is skipped if its request is unfinished, its response is a 307 or 308, its '
        'steps still have a token in their path, or a policy forbids the update.',
      HINT = 'Settle open cases, remove the secrets of the steps, and call this function again.';
  END IF;
  RETURN removed;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_remove_secrets(text) IS
'Removes the stored responses of an action, and the tokens in its paths. An argument with `%` is a '
'pattern for `LIKE`. The keys stay used. Returns how many it has changed, and warns if it has '
'skipped any or found none. Example: see docs/packages.md.';
-- idempotency_close in PL/pgSQL: takes the response of a handler or the result of a step, and tells
-- the library what to do next.

-- Reserves the key of the HTTP request that a step belongs to, so that a request with another
-- fingerprint cannot use that key. The row gets STATUS_IN_STEPS, which stands for a request with
-- steps and no response yet. This function runs when a step ends, and not when it begins, because
-- the row's lock would block other steps that run at the same time or inside of this step.
-- Returns the response for the client if the step must not commit, or else NULL.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_bind_request(principal uuid, id uuid, given jsonb)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  fingerprint bytea := decode(given ->> 'fingerprint', 'hex');
  keys regclass := '@extschema@.idempotency_keys';
  claim @extschema@.idempotency_claim_result;
  key_after_redirects uuid;
  refusal @extschema@.idempotency_http_response;
BEGIN
  PERFORM FROM @extschema@.idempotency_keys AS k
  WHERE k.principal_id = principal AND k.key = id
  AND k.response_status = 102
  AND @extschema@.idempotency_is_same_request(k.request_sha256::bytea, fingerprint)
  -- We want the planner to use the primary key. clock_timestamp() is volatile, so it rules out the
  -- index on expires_at.
  AND k.expires_at > coalesce((given ->> 'at')::timestamptz, clock_timestamp());
  IF FOUND THEN
    RETURN NULL;
  END IF;

  claim := @extschema@.idempotency_claim(
    principal, id, given ->> 'action', fingerprint, (given ->> 'ttl')::interval,
    (given ->> 'at')::timestamptz, true, id);
  IF claim.outcome = 'reuse' AND given ?| '{is_form,existing_handler}' THEN
    claim := (@extschema@.idempotency_claim_over_draft(
      principal, id, given ->> 'action', fingerprint, (given ->> 'ttl')::interval,
      NULL::uuid, false)).claim;
  END IF;
  IF claim.outcome = 'started' THEN
    PERFORM @extschema@.idempotency_store(
      principal, id, 102, NULL::jsonb, NULL::uuid);
    RETURN NULL;
  END IF;

  key_after_redirects := @extschema@.idempotency_follow_redirects(
    keys, principal, id, given ->> 'action', fingerprint);
  IF key_after_redirects IS NULL THEN
    RETURN @extschema@.idempotency_response(
      claim, given ->> 'location', given ->> 'correlation_id');
  END IF;
  refusal := @extschema@.idempotency_bind_request(principal, key_after_redirects, given);
  PERFORM @extschema@.idempotency_keep_redirects(keys, principal, key_after_redirects);
  RETURN refusal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_bind_request(uuid, uuid, jsonb) IS
'Internal: binds the key of a request with steps to its fingerprint.';

-- Tells whether a savepoint has written since the claim. Such a savepoint holds a lock on its own
-- transaction id, so we look for a lock on an id that is newer than claimed_by, the id of the
-- transaction that claimed the key.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_savepoint_has_written(claimed_by xid)
RETURNS boolean
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_locks
    WHERE pid = pg_backend_pid()
    AND locktype = 'transactionid'
    AND age(transactionid) < age(claimed_by));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_savepoint_has_written(xid) IS
'Internal: whether a savepoint has written since the key was claimed, and was not rolled back.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_after_error(
  principal uuid, id uuid, status integer, given jsonb, response jsonb, claim jsonb)
RETURNS text
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  place tid := @extschema@.idempotency_place(principal, id);
  is_undone boolean := response @> '{"undone": true}';
  sqlstates text[] := ARRAY(
    SELECT jsonb_array_elements_text(nullif(response -> 'sqlstates', 'null')));
  -- The library sets has_effect if the handler has registered a hook, which a rollback would drop.
  -- In a request with steps, has_effect can stand for those steps, which a rollback does not undo.
  has_hook boolean := response @> '{"has_effect": true}' AND NOT claim ? 'has_steps';
  claimed_by xid := (SELECT k.xmin FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place);
  is_not_modified boolean;
  has_written boolean;
BEGIN
  IF sqlstates && '{40001,40P01,55P03}' THEN
    RETURN 'again';
  END IF;

  -- A 301, 302 or 303 with a Location is a success, and does not get here. After any other 3xx, the
  -- request is rolled back. But a client that follows the redirect may get a 200, and believe that
  -- its write has happened. So if the handler has written, we raise an error.
  IF status / 100 = 3 THEN
    is_not_modified := status = 304
      AND NOT is_undone
      AND NOT @extschema@.idempotency_savepoint_has_written(claimed_by);
    has_written := @extschema@.idempotency_has_run_command(principal, id)
      AND (is_undone
        OR @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys'::regclass));
    -- A 304 is allowed after an UPDATE that found no row. Above, we saw that no savepoint had
    -- written, but that proves nothing if the handler runs without a savepoint. So we ask again,
    -- now that idempotency_has_run_command has updated the key's row. The answer is true only if
    -- that update ran inside of a savepoint, which shows that there is one.
    is_not_modified := is_not_modified
      AND @extschema@.idempotency_savepoint_has_written(claimed_by);
    IF has_hook OR has_written AND NOT is_not_modified THEN
      RAISE SQLSTATE 'IK004' USING
        MESSAGE = format('status %s after a write is not final', status),
        DETAIL = 'The write or hook would be dropped, '
          'although the client may follow the redirect to a success.',
        HINT = 'Redirect with 303 and a Location.';
    END IF;
  END IF;

  IF claim ? 'is_form' AND NOT response @> '{"final": true}'
    OR response @> '{"temporary": true}'
    OR NOT @extschema@.idempotency_is_final_error(
      status, given, response @> '{"secret": true}', response @> '{"final": true}')
    -- After a temporary error, a later retry can succeed.
    OR EXISTS (
      SELECT FROM unnest(sqlstates) AS code
      WHERE left(code, 2) IN ('08', '53', '57') OR code IN ('25006', 'IK001'))
  THEN
    RETURN 'send';
  ELSIF NOT is_undone THEN
    RETURN 'undo';
  END IF;
  IF @extschema@.idempotency_savepoint_has_written(claimed_by) THEN
    RAISE SQLSTATE 'IK007' USING
      MESSAGE = 'the effect of the handler was not rolled back',
      DETAIL = 'The response is an error and has the member "undone", '
        'but its savepoint has written.',
      HINT = 'Run ROLLBACK TO SAVEPOINT before you close with "undone".';
  END IF;
  -- A refusal must not hide a finished step that this attempt has not reached.
  IF NOT claim ? 'has_steps' THEN
    RETURN NULL;
  ELSIF response ->> 'steps' IS NULL THEN
    RETURN CASE WHEN NOT response @> '{"has_effect": true}' THEN 'send' END;
  ELSIF @extschema@.idempotency_has_missed_step(
    '@extschema@.idempotency_keys'::regclass, claim, response)
  THEN
    RETURN 'send';
  END IF;
  RETURN NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_after_error(uuid, uuid, integer, jsonb, jsonb, jsonb) IS
'Internal: the next step after a response that is not a success, or null if it is stored now.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_close(claim json, response jsonb, body bytea DEFAULT NULL)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  opened jsonb := claim::jsonb;
  principal uuid := opened ->> 'principal_id';
  id uuid := coalesce(opened ->> 'step_key', opened ->> 'key');
  status integer;
  given jsonb;
  is_secret boolean;
  resource_id uuid;
  content text;
  step text;
  refusal @extschema@.idempotency_http_response;
  ending @extschema@.idempotency_ending;
  has_effect boolean;
  is_page boolean;
  reports_failure boolean;
  concerns_drafts boolean;
  earlier_principal text := current_setting('app.principal', true);
  ignored text;
BEGIN
  -- A shortcut: one expression can check the members that the libraries usually send.
  IF (id IS NOT NULL
    AND principal IS NOT NULL
    AND jsonb_typeof(response -> 'status') = 'number'
    AND coalesce(jsonb_typeof(response -> 'headers') = 'object', true)
    AND coalesce(jsonb_typeof(response -> 'size') = 'number', true)
    AND response - '{status,headers,size}'::text[] <@ CASE
      WHEN opened ? 'attempt'
      THEN jsonb '{"marked": true, "single_commit": true, "has_effect": true}'
      ELSE '{"has_effect": true}'
    END) IS NOT TRUE
  THEN
    PERFORM @extschema@.idempotency_check_close(opened, response);
    is_secret := response @> '{"secret": true}' AND NOT opened ? 'step_key';
    resource_id := response ->> 'resource_id';
  END IF;

  IF opened ? 'step_key' AND NOT response @> '{"final": true}' THEN
    status := 200;
    given := '{}';
  ELSE
    IF response ->> 'status' NOT LIKE '___' OR response -> 'status' < '100' THEN
      PERFORM @extschema@.idempotency_refuse_member(
        'response', 'status', 'an integer of three digits');
    END IF;
    status := (response -> 'status')::integer;
    -- Each transaction prepares every condition that it reaches, so the rare ones are nested.
    IF response @> '{"final": true}' THEN
      IF status / 100 <> 4 OR status IN (401, 428, 429) THEN
        PERFORM @extschema@.idempotency_refuse_member(
          'response', 'final', 'left out unless the status is a 4xx other than 401, 428 and 429');
      END IF;
    END IF;
    given := @extschema@.idempotency_given_headers(
      coalesce(nullif(response -> 'headers', 'null'), '{}'));
  END IF;
  IF is_secret THEN -- the library keeps the real headers, and sends them itself
    given := jsonb_strip_nulls(jsonb_build_object('Location', given -> 'Location'));
    body := NULL;
  END IF;
  -- The conversion would tell a sealed body from text too, but only by raising an error.
  IF NOT @extschema@.idempotency_has_marker(body) THEN
    BEGIN
      -- A body that is far too long to be stored is treated as binary, which saves a copy.
      IF length(body) <= 64 * 1024 * 1024 THEN
        content := convert_from(body, 'UTF8');
      ELSIF length(body) <= pg_size_bytes(@extschema@.idempotency_setting('response_limit'::text))
      THEN
        content := convert_from(body, 'UTF8');
      END IF;
    EXCEPTION WHEN data_exception THEN
      NULL; -- the body is not UTF-8, so it is binary
    END;
  END IF;
  IF opened ? 'attempt' THEN
    RETURN @extschema@.idempotency_close_attempt(opened, response, status, given,
      nullif(content, ''), CASE WHEN content IS NULL THEN body END);
  END IF;

  -- Policies on our table need the key's principal, and the handler may have had another value.
  -- Each reply except "commit" leads to a rollback, which restores that value.
  IF earlier_principal IS DISTINCT FROM principal::text THEN
    ignored := set_config('app.principal', principal::text, true);
  END IF;

  IF NOT @extschema@.idempotency_succeeds(status, given) THEN
    step := @extschema@.idempotency_after_error(principal, id, status, given, response, opened);
    IF step IS NOT NULL THEN
      RETURN (step, NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
    END IF;
  ELSIF response @> '{"undone": true}' THEN
    PERFORM @extschema@.idempotency_place(principal, id);
    RAISE SQLSTATE 'IK007' USING
      MESSAGE = 'the handler reports a success, but its effect was rolled back',
      DETAIL = 'A statement of the handler has failed outside of a savepoint of its own.',
      HINT = 'Respond with an error, or run that statement in a savepoint.';
  END IF;
  IF opened ? 'step_key' THEN -- its result, or its refusal
    IF @extschema@.idempotency_place(principal, id) IS NULL THEN
      -- The key's row is gone, because the step has deleted its principal. A step must not do that,
      -- so this call raises IK003.
      PERFORM @extschema@.idempotency_require_no_retry(
        '@extschema@'::regnamespace, principal, opened);
    END IF;
    refusal := @extschema@.idempotency_bind_request(principal, (opened ->> 'key')::uuid, opened);
    IF refusal.status IS NOT NULL THEN
      IF NOT opened ? 'sealed' THEN
        refusal := @extschema@.idempotency_unless_sealed(refusal, opened ->> 'correlation_id');
      END IF;
      RETURN @extschema@.idempotency_with_response('send', refusal);
    END IF;
  ELSIF opened ?| '{is_form,existing_handler}' AND NOT opened ? 'has_steps' AND status < 400 THEN
    is_page := status >= 300 OR @extschema@.idempotency_is_page(given);
    -- GraphQL, for one, reports an error with a 200.
    reports_failure :=
      opened ? 'existing_handler' AND @extschema@.idempotency_has_temporary_error(response);
    concerns_drafts := opened ? 'replaced_draft' OR opened ? 'is_form' AND status < 300;
    -- Call idempotency_has_run_command only once: the function updates the key's row, so a second
    -- call would always return true. idempotency_end makes that call for a page or a redirect,
    -- unless we pass it the answer in has_effect.
    IF reports_failure OR concerns_drafts AND (NOT is_page OR opened ? 'replaced_draft') THEN
      has_effect := response @> '{"has_effect": true}'
        OR @extschema@.idempotency_has_run_command(principal, id)
          AND @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys'::regclass);
    END IF;
  END IF;

  -- idempotency_end counts the body itself, but a sealed body may be compressed.
  IF response ? 'size' THEN
    IF (response -> 'size') > to_jsonb(length(body)) AND NOT coalesce(is_secret, false) THEN
      ignored := @extschema@.idempotency_check_size((response -> 'size')::integer);
    END IF;
  END IF;
  ending := @extschema@.idempotency_end(principal, id, status,
    nullif(content, ''), CASE WHEN content IS NULL THEN body END, given, is_secret,
    has_effect IS TRUE OR opened ? 'has_steps' OR response @> '{"has_effect": true}',
    resource_id, opened ->> 'location', NULL::timestamptz, opened);
  IF NOT ending.stored THEN
    RETURN ('send', NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
  ELSIF is_secret AND given ? 'Location' THEN
    ending.headers := ending.headers::jsonb - 'Location';
  ELSIF response ? 'cookies' THEN
    PERFORM @extschema@.idempotency_store_cookies(
      '@extschema@.idempotency_keys'::regclass, principal, id, ending.headers, response);
  END IF;
  IF reports_failure AND NOT has_effect THEN
    DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
    ending.new_body := NULL;
  END IF;
  IF concerns_drafts THEN
    PERFORM @extschema@.idempotency_end_form(
      '@extschema@.idempotency_keys'::regclass, principal, id, status,
      opened ? 'by_script', has_effect IS NOT FALSE, opened ->> 'replaced_draft');
  END IF;

  -- Make the handler's savepoint read-only, because a later write would commit although the
  -- response is already stored. The setting ends with the savepoint, so deferred triggers can still
  -- write at the commit. Without a savepoint the setting would block those triggers, so we do not
  -- set it.
  ignored := CASE
    WHEN ending.is_in_savepoint THEN set_config('transaction_read_only', 'on', true)
  END;
  IF earlier_principal NOT IN ('', principal::text) THEN -- for the application's deferred triggers
    ignored := set_config('app.principal', earlier_principal, true);
  END IF;
  RETURN (
    'commit', status, ending.headers, convert_to(ending.new_body, 'UTF8'), NULL
  )::@extschema@.idempotency_next;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_close(claim jsonb, response jsonb)
RETURNS void
LANGUAGE plpgsql
AS $$
BEGIN
  IF jsonb_typeof(claim) IS DISTINCT FROM 'object' THEN
    PERFORM @extschema@.idempotency_check_members('claim', claim, '{}'::jsonb);
  END IF;
  PERFORM @extschema@.idempotency_check_members('response', response, '{
    "status": "a number",
    "headers": "an object",
    "sqlstates": "an array of strings",
    "undone": "true or false",
    "secret": "true or false",
    "resource_id": "a string",
    "has_effect": "true or false",
    "temporary": "true or false",
    "final": "true or false",
    "incomplete": "true or false",
    "marked": "true or false",
    "single_commit": "true or false",
    "steps": "an array of strings",
    "resumed": "true or false",
    "size": "a number",
    "cookies": "an array of strings"}'::jsonb);
  IF NOT claim ? 'attempt' THEN
    PERFORM @extschema@.idempotency_refuse_member('response', name, 'left out in one transaction')
    FROM unnest(ARRAY['incomplete', 'marked', 'single_commit']) AS name
    WHERE response -> name = 'true';
  END IF;
  IF (NOT claim ? 'step_key' OR response @> '{"final": true}') AND response ->> 'status' IS NULL
  THEN
    PERFORM @extschema@.idempotency_miss_member('response', 'status');
  ELSIF NOT @extschema@.idempotency_is_uuid(response ->> 'resource_id') THEN
    PERFORM @extschema@.idempotency_refuse_member('response', 'resource_id', 'a UUID');
  END IF;
  PERFORM @extschema@.idempotency_miss_member('claim', name)
  FROM unnest(ARRAY['principal_id', 'key']) AS name
  WHERE claim ->> name IS NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_close(jsonb, jsonb) IS
'Internal: refuses the arguments of idempotency_close that make no sense.';
-- The check of deferred constraints. The extension has these two routines in C, and ../deferred.sql
-- has what both installations share.

-- Each deferrable constraint has a deferrable trigger. If pg_trigger is larger than 4 MB, we answer
-- true without looking, because reading it would cost more than the checks.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_deferrable()
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN pg_relation_size('pg_trigger') > 4194304 OR EXISTS (
    SELECT FROM pg_trigger WHERE tgdeferrable AND tgname <> 'idempotency_check_completed');
END
$$;

CREATE OR REPLACE PROCEDURE @extschema@.idempotency_check_deferred(every boolean DEFAULT false)
LANGUAGE plpgsql
AS $$
BEGIN
  CALL @extschema@.idempotency_check_by_name(every);
END
$$;
-- The PL/pgSQL functions that decide, when an HTTP request ends, whether the response of its
-- handler is stored, and in which form.

-- Takes the handler's headers, and returns those that we store, with one string for each name. The
-- values of a repeated header are joined with commas, which RFC 9110 treats as equivalent.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_given_headers(headers jsonb)
RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  type text := coalesce(headers ->> 'content-type', headers ->> 'Content-Type');
  given jsonb := jsonb_object(ARRAY['Content-Type', type]);
  spellings jsonb;
  name text;
  items jsonb;
  names text[] := '{}';
  contents text[] := '{}';
  place integer;
  wrong text;
BEGIN
  IF type IS NOT NULL AND headers IN (given, jsonb_object(ARRAY['content-type', type])) THEN
    RETURN given; -- a shortcut for the many responses whose only header is Content-Type
  ELSIF headers = '{"Content-Type": ["application/json"]}' THEN
    RETURN '{"Content-Type": "application/json"}'; -- C++ and Go pass each header as an array
  ELSIF headers IS NULL THEN
    PERFORM @extschema@.idempotency_require('headers', NULL);
  ELSIF jsonb_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'headers must be a JSON object',
      HINT = 'Pass the headers of the response, such as {"Content-Type": "text/html"}.';
  END IF;

  -- We use loops, because a query would take longer to start than these loops take to run.
  spellings := jsonb_path_query_array(headers, '$.keyvalue().key');
  FOR n IN 0..jsonb_array_length(spellings) - 1 LOOP
    name := spellings ->> n;
    -- A header's value is a string or an array of strings. items is an array in both cases.
    items := jsonb_path_query_array(headers -> name, 'lax $[*]');
    -- Collation C, because the database's locale can have other capitals, as Turkish has for i.
    name := CASE lower(name COLLATE "C") WHEN 'etag' THEN 'ETag' ELSE initcap(name COLLATE "C") END;
    FOR m IN 0..jsonb_array_length(items) - 1 LOOP
      IF jsonb_typeof(items -> m) <> 'string' THEN
        wrong := least(wrong, name COLLATE "C");
      ELSIF name NOT IN ('Connection', 'Content-Length', 'Date', 'Keep-Alive', 'Server',
        'Set-Cookie', 'Trailer', 'Transfer-Encoding', 'Upgrade', 'X-Powered-By')
      THEN
        place := coalesce(array_position(names, name), cardinality(names) + 1);
        names[place] := name;
        contents[place] := concat_ws(', ', contents[place], items ->> m);
      END IF;
    END LOOP;
  END LOOP;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('the header %s must be a string', wrong),
      DETAIL = 'Each member of the argument headers is a string, or an array of strings.',
      HINT = 'Convert the value to text.';
  END IF;
  RETURN jsonb_object(names, contents);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_given_headers(jsonb) IS
'Internal: the headers of a handler, except those of one connection, one browser or this moment.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_run_command(principal uuid, id uuid)
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  place tid := @extschema@.idempotency_place(principal, id);
  -- PostgreSQL numbers the commands of a transaction that write or lock rows. We detect such a
  -- command of the handler by a gap between two numbers: first_command, that of the INSERT that
  -- claimed the key, and this_command, that of our UPDATE below.
  first_command bigint := (
    SELECT k.cmin::text FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place);
  -- A gap between first_command and this_command should mean that the handler has run a command.
  -- But the check of the foreign key on principal_id locks a row after the claim, and so takes a
  -- command number too. We count those checks, and subtract them from the gap. Too high a count
  -- would hide a write of the handler, so we count only checks that surely used a number. From
  -- PostgreSQL 19 on, a check may use none.
  checks bigint := (
    SELECT count(*)
    FROM pg_trigger
    WHERE tgrelid = '@extschema@.idempotency_keys'::regclass
    AND tgfoid = '"RI_FKey_check_ins"'::regproc
    AND tgenabled = 'O'
    AND NOT tgdeferrable
    AND (SELECT conkey FROM pg_constraint WHERE oid = tgconstraint) = (
      SELECT ARRAY[attnum] FROM pg_attribute WHERE attrelid = tgrelid AND attname = 'principal_id')
    AND current_setting('session_replication_role') <> 'replica'
    AND current_setting('server_version_num')::integer < 190000);
  this_command bigint;
  ignored text;
BEGIN
  IF place IS NULL THEN
    RETURN true; -- the key's row is gone, so the handler has written: it has deleted the principal
  END IF;
  UPDATE @extschema@.idempotency_keys AS k
  SET response_status = 0
  WHERE k.ctid = place
  RETURNING k.cmin::text, k.ctid INTO this_command, place;
  ignored := set_config('idempotency_claim.place', place::text, true);
  RETURN this_command <> first_command + checks + 1;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_run_command(uuid, uuid) IS
'Internal: whether a command has written or locked rows since a key was started, even if it was '
'rolled back.';

-- Stores an HTML page or a redirect. If the request had no effect, the key is deleted instead, so
-- the next request with that key runs. Returns the result of idempotency_store.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_store_page(
  principal uuid, id uuid, status integer, whole jsonb, resource_id uuid, claim jsonb)
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  has_effect boolean := @extschema@.idempotency_has_run_command(principal, id);
  is_in_savepoint boolean :=
    @extschema@.idempotency_store(
      principal, id, -status, whole, resource_id, NULL::timestamptz, claim);
BEGIN
  -- has_effect is also true after a command that only locked rows or was rolled back.
  -- idempotency_may_have_written is more exact, but slower, because it reads pg_locks. So we call
  -- it only for an HTML page with a 2xx status. For a redirect we trust has_effect, because most
  -- redirects do follow a write.
  IF has_effect AND status < 300 THEN
    has_effect :=
      @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys'::regclass);
  END IF;
  IF NOT has_effect THEN
    DELETE FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id;
  END IF;
  RETURN is_in_savepoint;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store_page(uuid, uuid, integer, jsonb, uuid, jsonb) IS
'Internal: stores a page or a redirect, but only if the operation may have had an effect.';

-- The planner inlines the next three functions. Their argument "given" holds the handler's headers,
-- or is NULL.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_page(given jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN (given ->> 'Content-Type' LIKE ANY ('{text/html%,application/xhtml%}')) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_is_page(jsonb) IS
'Internal: whether a response is an HTML page.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_succeeds(status integer, given jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN status BETWEEN 200 AND 299 OR (status BETWEEN 301 AND 303 AND given ? 'Location') IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_succeeds(integer, jsonb) IS
'Internal: whether a response is a success, which includes a redirect from 301 to 303.';

-- Tells whether an error response is stored. An HTML error page is not, so that a person can
-- correct the form and send it again with the same key, unless the operation has declared the
-- status final. An error with a one-time secret is never stored.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_final_error(
  status integer, given jsonb, is_secret boolean, is_declared boolean)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN is_secret IS NOT TRUE
  AND (is_declared
    OR status = ANY (@extschema@.idempotency_final_errors())
      AND NOT @extschema@.idempotency_is_page(given));

COMMENT ON FUNCTION @extschema@.idempotency_is_final_error(integer, jsonb, boolean, boolean) IS
'Internal: whether a response is an error that is stored.';

-- Tells whether storing only the JSON body is enough to replay a response. The argument "given"
-- holds the handler's headers, and "ours" holds the headers that a replay would derive from
-- "document", the parsed body.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_plain(body text, document jsonb, given jsonb, ours json)
RETURNS boolean
LANGUAGE plpgsql
AS $$
BEGIN
  IF (document IS NULL) <> (body IS NULL) OR document -> 'one_time_secret' IS NOT NULL THEN
    -- We store {"one_time_secret": true} in place of a secret, so a replay could mistake a body
    -- with that member for a withheld secret.
    RETURN false;
  END IF;
  RETURN given - 'Content-Type' <@ ours::jsonb
    AND (NOT given ? 'Content-Type'
      OR regexp_replace(given ->> 'Content-Type', '[ ;]*charset=utf-8$', '', 'i')
        IS NOT DISTINCT FROM ours ->> 'Content-Type');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_is_plain(text, jsonb, jsonb, json) IS
'Internal: whether a retry gets the same response from its JSON alone.';

-- Returns only the members id, version and code of a body, without converting the rest to jsonb.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_members_of(body json)
RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
  IF json_typeof(body) <> 'object' THEN
    -- Only an object has members. On a long array, the operator -> below would take memory for all
    -- of its elements.
    RETURN '{}';
  END IF;
  RETURN (
    SELECT coalesce(jsonb_object_agg(name, value::jsonb), '{}')
    FROM unnest(ARRAY['id', 'version', 'code']) AS name,
      LATERAL (SELECT (body -> name)::text OFFSET 0) AS member (value)
    WHERE octet_length(value) <= 100 AND value ~ '^"|^[^eE]*$');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_members_of(json) IS
'Internal: the members of a body that decide about the response and its headers.';

-- jsonb prints 1e9999 with all its zeros. The argument is json, because an unterminated string
-- would make the regular expression slow.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_printed_size(body json)
RETURNS integer
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
  RETURN (
    SELECT least(2147483647,
      octet_length(body::text) + coalesce(sum(left(token[1], 8)::integer), 0))
    FROM regexp_matches(body::text, $re$"(?:[^"\\]|\\.)*"|[eE][-+]?0*([1-9][0-9]{2,})$re$, 'g')
      AS token);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_printed_size(json) IS
'Internal: the size of a JSON text once its large exponents are written out.';

-- Returns only the members id, version and code of a large body, or NULL for a small body. We parse
-- the body as json and not as jsonb, which takes 40 times the text's size in memory. A short body
-- with large exponents counts as large too.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_members_if_large(body text)
RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  ceiling CONSTANT integer := 2 * 1024 * 1024;
  size integer := octet_length(body);
  valid json := body::json;
BEGIN
  IF size <= ceiling THEN
    size := @extschema@.idempotency_printed_size(valid);
  END IF;
  RETURN CASE WHEN size > ceiling THEN @extschema@.idempotency_members_of(valid) END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_members_if_large(text) IS
'Internal: the members of a body that decide about the response and its headers, or null if the '
'body is small enough for jsonb.';

-- Returns only the members id, version and code of a body between jsonb_limit and 2 MB. This
-- function reads the text twice, but never converts it to jsonb. It briefly keeps all members of
-- the outermost level in memory, so larger bodies go to idempotency_members_if_large.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_members_above_limit(body text)
RETURNS jsonb
LANGUAGE plpgsql STABLE
AS $$
DECLARE
  valid json := body::json;
BEGIN
  IF json_typeof(valid) <> 'object' THEN
    RETURN '{}';
  END IF;
  RETURN (
    SELECT jsonb_build_object(
      'id', id,
      'code', code,
      'version', CASE json_typeof(version) WHEN 'number' THEN version END)
    FROM json_to_record(valid) AS members (id text, code text, version json));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_members_above_limit(text) IS
'Internal: the members that decide about a response above jsonb_limit, and about its headers.';

-- Returns the members id and version of a body that is stored as it was sent, if its first bytes
-- tell us those. Otherwise the result is NULL, and the body has to be parsed. The planner inlines
-- this function.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_members_at_start(body text, given jsonb)
RETURNS jsonb
LANGUAGE sql IMMUTABLE
RETURN CASE
  -- A replay cannot derive a weak ETag or a header such as Vary, so such a response is stored as it
  -- was sent. Its version matters only if it has no ETag.
  WHEN given ->> 'ETag' LIKE 'W/%'
    OR given - '{Content-Type,ETag,Location,Cache-Control}'::text[] <> '{}'
      AND strpos(body, '"version"') = 0
  THEN CASE
    WHEN body LIKE '{"id":"____________________________________"%' -- as long as a UUID
    THEN jsonb_object(ARRAY['id', substr(body, 8, 36)])
    WHEN left(body, 7) ~ '^([[]|[{]"id":[0-9])' THEN '{}'
  END
END;

COMMENT ON FUNCTION @extschema@.idempotency_members_at_start(text, jsonb) IS
'Internal: the members that decide about a response with its own headers, without parsing it.';

-- Stores a final response under its key, and returns the headers to send. The arguments are:
--
--   id                  the key, or NULL for a request without a key
--   body, binary_body   at most one of them is set, and neither is an empty string
--   given               the handler's headers, or NULL to treat the body as JSON
--   expiry, claim       passed on to idempotency_store
CREATE OR REPLACE FUNCTION @extschema@.idempotency_end(
  principal uuid, id uuid, status integer, body text, binary_body bytea, given jsonb,
  is_secret boolean, has_effect boolean, resource_id uuid, location text,
  expiry timestamptz DEFAULT NULL, claim jsonb DEFAULT NULL)
RETURNS @extschema@.idempotency_ending
LANGUAGE plpgsql
AS $$
DECLARE
  size integer := coalesce(octet_length(body), length(binary_body), 0);
  has_own_limit boolean := NOT @extschema@.idempotency_setting_is('response_limit', '64MB');
  is_above_limit boolean;
  members jsonb;
  document jsonb;
  named_id text;
  headers json;
  is_plain boolean;
  printed text;
  whole jsonb;
  ignored text;
BEGIN
  IF id IS NOT NULL AND (size > 64 * 1024 * 1024 OR has_own_limit) THEN
    ignored := @extschema@.idempotency_check_size(size);
  END IF;

  IF NOT @extschema@.idempotency_setting_is('jsonb_limit', 'off') THEN
    is_above_limit := given IS NOT NULL AND octet_length(body)
      > pg_size_bytes(nullif(@extschema@.idempotency_setting('jsonb_limit'::text), 'off'));
  END IF;
  -- A short body is parsed faster than these conditions are prepared. We also parse a body from
  -- which we may derive a Location, because invalid JSON gets none.
  IF size > 200 AND given - 'Content-Type' <> '{}' THEN
    IF given ->> 'Content-Type' LIKE '%json%'
      AND status < 300
      AND (location IS NULL OR status <> 201 OR given ? 'Location')
    THEN
      members := @extschema@.idempotency_members_at_start(body, given);
    END IF;
  END IF;
  IF members IS NOT NULL THEN
    document := members;
  ELSIF coalesce(nullif(given ->> 'Content-Type', '') LIKE '%json%', true) THEN
    BEGIN
      IF is_above_limit AND size <= 2 * 1024 * 1024 THEN
        members := @extschema@.idempotency_members_above_limit(body);
      -- A body can be too large for jsonb if it is long, or if a number in it has a large exponent,
      -- which jsonb prints in full. Most bodies are neither, and skip the exact check.
      ELSIF given IS NOT NULL
        AND (size > 2 * 1024 * 1024 OR body ~ '[eE][-+]?[0-9]{3,}([],}[:space:]]|$)')
      THEN
        members := @extschema@.idempotency_members_if_large(body);
      END IF;
      document := coalesce(members, body::jsonb);
    -- In a database in SQL_ASCII, PostgreSQL 15 reports the escape of a letter beyond ASCII as not
    -- supported. The class program_limit_exceeded includes JSON that is nested too deeply.
    EXCEPTION WHEN data_exception OR feature_not_supported OR program_limit_exceeded THEN
      IF id IS NOT NULL AND given IS NULL THEN
        RAISE EXCEPTION USING
          ERRCODE = SQLSTATE,
          MESSAGE = 'the response body cannot be stored as JSON',
          DETAIL = SQLERRM || '.',
          HINT = 'Return JSON from the operation, or no body.';
      END IF;
      -- Valid JSON that jsonb refuses still gets its Location and ETag. PostgreSQL decodes every
      -- string while it looks for a member, so we turn each Unicode escape into a harmless one.
      BEGIN
        IF starts_with(ltrim(left(body, 1000), E' \t\r\n'), '{') THEN
          members := @extschema@.idempotency_members_of(replace(body, E'\\u', E'\\n')::json);
          document := members;
        END IF;
      EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        NULL; -- the body is not JSON
      END;
    END;
  END IF;
  -- Without headers a body is always printed by jsonb, where large exponents could fill the memory.
  IF given IS NULL THEN
    IF id IS NOT NULL AND is_secret IS NOT TRUE AND body ~ '[eE][-+]?[0-9]{3}' THEN
      ignored :=
        @extschema@.idempotency_check_size(@extschema@.idempotency_printed_size(body::json));
    END IF;
  END IF;
  named_id := document ->> 'id';
  IF resource_id IS NULL AND length(named_id) = 36 THEN
    resource_id := CASE WHEN @extschema@.idempotency_is_uuid(named_id) THEN named_id::uuid END;
  END IF;
  headers := @extschema@.idempotency_headers(status, document, resource_id, location, false);
  -- Plain JSON is stored as such, so that people can query it.
  IF given IN (
      '{"Content-Type": "application/json"}',
      '{"Content-Type": "application/json; charset=utf-8"}')
    AND members IS NULL
    AND status / 100 = 2
    AND NOT document ? 'one_time_secret'
  THEN
    is_plain := true; -- a shortcut for the usual response, which saves calling idempotency_is_plain
  ELSE
    is_plain := given IS NULL
      OR binary_body IS NULL AND members IS NULL
        AND @extschema@.idempotency_is_plain(body, document, given, headers);
  END IF;
  -- The client gets a plain body as jsonb prints it. If that text has outgrown response_limit, the
  -- body is stored as it was sent, which is possible only with its headers.
  printed := CASE WHEN is_plain AND id IS NOT NULL AND is_secret IS NOT TRUE THEN document END;
  IF octet_length(printed) > 64 * 1024 * 1024 OR has_own_limit AND printed IS NOT NULL THEN
    IF given IS NULL THEN
      ignored := @extschema@.idempotency_check_size(octet_length(printed));
    END IF;
    is_plain := octet_length(printed)
      <= pg_size_bytes(@extschema@.idempotency_setting('response_limit'::text));
  END IF;
  IF NOT is_plain THEN
    headers := headers::jsonb || given;
    IF given ->> 'Content-Type' = '' THEN -- the response has no type
      headers := headers::jsonb - 'Content-Type';
    END IF;
  END IF;

  -- An operation may pass on the request_in_progress of another service. Our request then has no
  -- final response yet either, so nothing is stored.
  IF id IS NULL OR status = 409 AND document ->> 'code' = 'request_in_progress' THEN
    RETURN (@extschema@.idempotency_succeeds(status, given), headers, NULL::text, NULL::boolean);
  ELSIF is_secret THEN
    -- We store a placeholder in place of the secret. Its status is always a 2xx, because a replay
    -- recognizes the placeholder only in a row with such a status.
    RETURN (true, headers, NULL::text,
      @extschema@.idempotency_store(principal, id, CASE WHEN status < 300 THEN status ELSE 200 END,
        '{"one_time_secret": true}'::jsonb, resource_id, expiry, claim));
  ELSIF is_plain THEN
    RETURN (true, headers, printed,
      @extschema@.idempotency_store(principal, id, status, document, resource_id, expiry, claim));
  END IF;

  -- Authorization is a credential, so only the first response has it.
  whole := jsonb_strip_nulls(jsonb_build_object('headers', headers::jsonb - 'Authorization',
    'body', body, 'base64', encode(binary_body, 'base64')));
  IF NOT has_effect THEN
    IF status / 100 = 3 OR status < 300 AND @extschema@.idempotency_is_page(given) THEN
      RETURN (true, headers, NULL::text,
        @extschema@.idempotency_store_page(principal, id, status, whole, resource_id, claim));
    END IF;
  END IF;
  RETURN (true, headers, NULL::text,
    @extschema@.idempotency_store(principal, id, -status, whole, resource_id, expiry, claim));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end(
  uuid, uuid, integer, text, bytea, jsonb, boolean, boolean, uuid, text, timestamptz, jsonb) IS
'Internal: completes a key with a final response, or frees the key.';
-- The fingerprint in PL/pgSQL: canonical JSON (RFC 8785). A function here uses LANGUAGE sql only
-- if the planner inlines it, because PostgreSQL would plan any other again in each request.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_number(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  value double precision;
  sign text := CASE WHEN number LIKE '-%' THEN '-' ELSE '' END;
  parts text[];
  digits text;
  point integer; -- the value is 0.DIGITS times ten to the power of point
  shorter text;
BEGIN
  IF left(number, 17) ~ '^(0|-?[1-9][0-9]{0,14})$' THEN -- a pattern copies all of its text
    RETURN number;
  END IF;
  BEGIN
    value := abs(number::double precision);
  EXCEPTION WHEN numeric_value_out_of_range THEN
    IF number ~ '[eE]-' OR number ~ '^-?0[.]0[^eE]*$' THEN
      RETURN '0';
    END IF;
    RAISE;
  END;
  IF value = 0 THEN
    RETURN '0';
  END IF;
  parts := regexp_match(value::text, '^([0-9]+)[.]?([0-9]*)e?(.*)$');
  digits := ltrim(parts[1] || parts[2], '0');
  point := length(digits) - length(parts[2]) + coalesce(nullif(parts[3], ''), '0')::integer;
  digits := rtrim(digits, '0');
  -- RFC 8785 needs the shortest decimal that reads back as the same double. A decimal exactly half
  -- way between two doubles reads back as the even double, but PostgreSQL avoids such a decimal,
  -- and prints more digits. So we round off one digit, and use the result if it is still the same
  -- double.
  shorter := round(('0.' || digits)::numeric, greatest(length(digits) - 1, 1));
  IF length(digits) > 15
    AND point < 300
    AND (shorter || 'e' || point)::double precision = value
  THEN
    point := point + left(shorter, 1)::integer;
    digits := trim('0' FROM replace(shorter, '.', ''));
  END IF;
  RETURN sign || CASE
    WHEN point BETWEEN 1 AND 21 THEN rpad(left(digits, point), point, '0')
      || coalesce('.' || nullif(substr(digits, point + 1), ''), '')
    WHEN point BETWEEN -5 AND 0 THEN '0.' || repeat('0', -point) || digits
    ELSE left(digits, 1)
      || coalesce('.' || nullif(substr(digits, 2), ''), '')
      || 'e' || CASE WHEN point > 0 THEN '+' ELSE '' END || point - 1
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_number(text) IS
'Internal: the shortest digits of the double nearest to a number, laid out as in ECMAScript.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_significant_digits(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
  number := split_part(split_part(number, 'e', 1), 'E', 1);
  -- For text, btrim would need 12 bytes for each character.
  RETURN encode(btrim(convert_to(replace(number, '.', ''), 'UTF8'), '-0'::bytea), 'escape');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_significant_digits(text) IS
'Internal: the digits of a JSON number, without its exponent and without zeros at either end.';

-- A number is long if it has more than 15 significant digits, and loses some as a double.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_exact_number(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
  rounded text := @extschema@.idempotency_canonical_number(number);
  digits text := @extschema@.idempotency_significant_digits(number);
BEGIN
  IF length(digits) > 15 AND digits <> @extschema@.idempotency_significant_digits(rounded) THEN
    RETURN '"' || digits || '"';
  END IF;
  RETURN rounded;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_exact_number(text) IS
'Internal: a string of the significant digits of a long number, or else its canonical form.';

-- Writes a string as JSON. PostgreSQL's type text cannot hold U+0000, so idempotency_canonical_json
-- has replaced U+0000 with U+0001 U+0001, and U+0001 with U+0001 U+0002. This function reverses
-- those two replacements.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_string(value text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF strpos(value, E'\u0001') = 0 THEN
    RETURN to_json(value)::text;
  END IF;
  RETURN (
    SELECT '"' || string_agg(substr(part, 2, length(part) - 2), E'\\u0000' ORDER BY number) || '"'
    FROM (
      SELECT to_json(replace(part, E'\u0001\u0002', E'\u0001'))::text AS part, number
      FROM string_to_table(value, E'\u0001\u0001') WITH ORDINALITY AS parts (part, number)
    ) AS escaped);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_string(text) IS
'Internal: writes a string as canonical JSON.';

-- Members are ordered by their UTF-16 code units: characters from U+E000 to U+FFFF come last.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_sort_key(name text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  RETURN (
    SELECT string_agg(
      chr(CASE
        WHEN code < 57344 THEN code
        WHEN code < 65536 THEN code + 1048576
        ELSE code - 8192
      END),
      '' ORDER BY number)
    FROM (
      SELECT ascii(c) AS code, number
      FROM string_to_table(name, NULL) WITH ORDINALITY AS characters (c, number)
    ) AS codes);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_sort_key(text) IS
'Internal: a text whose bytes sort as the name of a member does in canonical JSON.';

-- Most values are already canonical, and this test takes less time than a call to write one. The
-- planner inlines it. A decimal has at most 15 digits, no zero at its end, and is at least 0.1.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_canonical(value json)
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
RETURN CASE
  WHEN pg_column_size(value) > 1000 THEN false
  WHEN starts_with(value::text, '"') THEN strpos(value::text, E'\\') = 0
  WHEN octet_length(value::text) > 15 THEN false
  ELSE value::text
    ~ '^(true|false|null|0|-?[1-9][0-9]*([.][0-9]*[1-9])?|-?0[.]([1-9][0-9]*)?[1-9])$'
END;

COMMENT ON FUNCTION @extschema@.idempotency_is_canonical(json) IS
'Internal: whether a member or an element is a short value that is written in its canonical form.';

-- Writes a value in one pass over its tokens. That is slower for most documents than the next
-- function, but takes no longer for deep ones. It keeps the tokens on a stack, and each closing
-- brace replaces those of its object with their sorted text.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_tokens(
  value json, depth integer, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
SET plan_cache_mode = force_generic_plan -- a custom plan would copy the stack
AS $$
DECLARE
  max_depth CONSTANT integer := 500; -- another limit would change the fingerprints of stored keys
  token text;
  previous_token text;
  -- The stack has three columns. An entry's member is the index of the name that it belongs to.
  texts text[];
  names text[];
  members integer[];
  top integer := 0;
  member integer := 0;
  braces integer[]; -- for each depth, the index of the opening brace
  has_duplicate boolean;
BEGIN
  FOR token IN
    SELECT whole[1]
    FROM regexp_matches(value::text, $re$"(?:[^"\\]|\\.)*"|[][{},:]|[-+.0-9a-zE]+$re$, 'g') AS whole
  LOOP
    IF token IN (']', '}') THEN
      depth := depth - 1;
    ELSIF depth > max_depth THEN
      RAISE statement_too_complex USING MESSAGE = 'nesting too deep';
    ELSIF token IN ('[', '{') THEN
      braces[depth] := top + 1;
      depth := depth + 1;
    ELSIF token = ':' THEN -- the last token was a name, and the one before it a comma or a brace
      member := top;
      members[top] := top;
      names[top] := previous_token::json #>> '{}';
      texts[top - 1] := '';
    ELSIF token <> ',' THEN
      previous_token := token;
      IF NOT @extschema@.idempotency_is_canonical(token::json) THEN
        token := @extschema@.idempotency_canonical_value(token::json, 1, is_exact);
      END IF;
    END IF;

    IF token = '}' THEN
      SELECT
        '{' || coalesce(string_agg(canonical, ',' ORDER BY CASE
          WHEN name !~ E'[\\uE000-\\U0010FFFF]' THEN name
          ELSE @extschema@.idempotency_canonical_sort_key(name)
        END COLLATE "C"), '') || '}',
        count(*) > count(DISTINCT name)
      INTO token, has_duplicate
      FROM (
        SELECT names[members[n]] AS name, string_agg(texts[n], '' ORDER BY n) AS canonical
        FROM generate_series(braces[depth] + 1, top) AS n
        GROUP BY members[n]) AS object_members;
      IF has_duplicate THEN
        RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
      END IF;
      FOR n IN braces[depth]..top LOOP
        texts[n] := NULL;
      END LOOP;
      top := braces[depth] - 1;
      member := members[top + 1];
    END IF;
    top := top + 1;
    texts[top] := token;
    members[top] := member;
  END LOOP;
  RETURN array_to_string(texts, '');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_tokens(json, integer, boolean) IS
'Internal: writes a deeply nested JSON value as canonical JSON.';

-- Each level of a recursion holds copies of its text, so a plain recursion would need depth times
-- size in memory. Here a child with more than half of the text leaves a gap, which the next round
-- of the loop fills. The function calls itself only for the other children, so the text halves with
-- each call. Short children never leave a gap, because a call is faster. Each level parses its text
-- again, so below the sixteenth level we go by tokens.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_value(
  value json, depth integer, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  gap CONSTANT text := E'\x01'; -- canonical JSON has no control characters
  before_gap text;
  after_gap text;
  size_limit integer; -- at most one child is larger
  large_child json;
  canonical text;
  has_duplicate boolean;
BEGIN
  LOOP
    IF depth > 16 AND json_typeof(value) IN ('object', 'array') THEN
      canonical := @extschema@.idempotency_canonical_tokens(value, depth, is_exact);
      EXIT;
    END IF;
    CASE json_typeof(value)
      WHEN 'string' THEN
        canonical := @extschema@.idempotency_canonical_string(value #>> '{}');
        EXIT;
      WHEN 'number' THEN
        -- btrim would need 12 bytes for each character.
        canonical := translate(value::text, E' \t\n\r', '');
        IF is_exact THEN
          canonical := @extschema@.idempotency_exact_number(canonical);
        ELSE
          canonical := @extschema@.idempotency_canonical_number(canonical);
        END IF;
        EXIT;
      WHEN 'object' THEN
        size_limit := octet_length(value::text) / 2 + 200;
        SELECT
          '{' || coalesce(string_agg(
            CASE
              WHEN strpos(name, E'\u0001') = 0 THEN to_json(name)::text
              ELSE @extschema@.idempotency_canonical_string(name)
            END || ':' || CASE
              WHEN pg_column_size(member) > size_limit THEN gap
              WHEN @extschema@.idempotency_is_canonical(member) THEN member::text
              ELSE @extschema@.idempotency_canonical_value(member, depth + 1, is_exact)
            END,
            ','
            ORDER BY CASE
              WHEN name !~ E'[\\uE000-\\U0010FFFF]' THEN name
              ELSE @extschema@.idempotency_canonical_sort_key(name)
            END COLLATE "C"), '') || '}',
          (array_agg(member) FILTER (WHERE pg_column_size(member) > size_limit))[1],
          count(*) > count(DISTINCT name)
        INTO canonical, large_child, has_duplicate
        FROM json_each(value) AS members (name, member);
        IF has_duplicate THEN
          RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
        END IF;
      WHEN 'array' THEN
        size_limit := octet_length(value::text) / 2 + 200;
        SELECT
          '[' || coalesce(string_agg(
            CASE
              WHEN pg_column_size(item) > size_limit THEN gap
              WHEN @extschema@.idempotency_is_canonical(item) THEN item::text
              ELSE @extschema@.idempotency_canonical_value(item, depth + 1, is_exact)
            END,
            ',' ORDER BY number), '') || ']',
          (array_agg(item) FILTER (WHERE pg_column_size(item) > size_limit))[1]
        INTO canonical, large_child
        FROM json_array_elements(value) WITH ORDINALITY AS items (item, number);
      ELSE
        canonical := translate(value::text, E' \t\n\r', '');
        EXIT;
    END CASE;
    EXIT WHEN large_child IS NULL;
    before_gap := concat(before_gap, split_part(canonical, gap, 1));
    after_gap := concat(split_part(canonical, gap, 2), after_gap);
    value := large_child;
    depth := depth + 1;
  END LOOP;
  RETURN coalesce(before_gap || canonical || after_gap, canonical);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_value(json, integer, boolean) IS
'Internal: writes a JSON value and everything in it as canonical JSON.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_canonical_json(document text, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp
SET extra_float_digits = 1
AS $$
DECLARE
  value json;
BEGIN
  value := CASE
    WHEN strpos(document, E'\\u000') = 0 THEN document
    ELSE replace(replace(replace(document,
      E'\\\\', E'\\u005c'),
      E'\\u0001', E'\\u0001\\u0002'),
      E'\\u0000', E'\\u0001\\u0001')
  END;
  RETURN @extschema@.idempotency_canonical_value(value, 1, is_exact);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_json(text, boolean) IS
'Internal: the canonical form (RFC 8785) of a JSON body, for its fingerprint, with strings in the '
'place of long numbers if is_exact is true.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body bytea)
RETURNS bytea
LANGUAGE plpgsql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  head bytea;
  document text;
  canonical text;
  rounded bytea;
  exact bytea;
  has_wide_number boolean;
BEGIN
  IF method IS NULL OR path IS NULL THEN
    PERFORM @extschema@.idempotency_require('method', method),
      @extschema@.idempotency_require('path', path);
  ELSIF method = '' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'method must not be empty',
      HINT = 'Pass the method of the request, such as ''POST''.';
  ELSIF path !~ '^/[^?#]*$' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'path must start with a slash and have no query',
      DETAIL = 'The fingerprint covers the path as the client sent it, up to the question mark.',
      HINT = 'Pass a path such as ''/api/v1/orders''.';
  END IF;
  head := convert_to(upper(method COLLATE "C") || E'\n' || path || E'\n', 'UTF8');
  BEGIN
    document := convert_from(body, 'UTF8');
    canonical := @extschema@.idempotency_canonical_json(document, false);
    rounded := convert_to(canonical, 'UTF8');
  EXCEPTION WHEN data_exception OR feature_not_supported OR statement_too_complex THEN
    NULL; -- a body without a canonical form in this database's encoding is hashed as it is
  END;
  -- A number from 9e15 on is wide, but digits in a string are not. The first pattern is quicker.
  has_wide_number := canonical ~ '[0-9]{16}|[0-9]e[+]' AND canonical
    ~ $re$^(?:(?:[^"]|"(?:[^"\\]|\\.)*")*[:,[])?-?(?:9[0-9]{15}|[0-9]{17}|[0-9.]+e[+])$re$;
  IF rounded IS NOT NULL AND document ~ '(^|[[:space:]:,[])-?[0-9.]{16}' THEN
    exact := convert_to(@extschema@.idempotency_canonical_json(document, true), 'UTF8');
  END IF;
  IF exact <> rounded OR has_wide_number THEN
    RETURN substr(sha256(head || rounded), 1, 16) || decode('ff494b4e', 'hex')
      || substr(sha256(head || coalesce(exact, rounded)), 21);
  END IF;
  RETURN sha256(head || coalesce(rounded, body, ''));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body text DEFAULT NULL)
RETURNS bytea
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  RETURN @extschema@.idempotency_fingerprint($1, $2, pg_catalog.convert_to($3, 'UTF8'));
END
$$;
-- The header Idempotency-Key, and the HTTP functions for code in SQL, in PL/pgSQL.

-- Keep this function a single SQL expression without a SET clause, so that the planner can inline
-- it and save the cost of a call.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_uuidv7(value text)
RETURNS boolean
LANGUAGE sql STABLE
RETURN value LIKE '______________7%'
  AND pg_catalog.strpos('89ab', pg_catalog.substr(value, 20, 1)) > 0
  AND @extschema@.idempotency_is_uuid(value);

COMMENT ON FUNCTION @extschema@.idempotency_is_uuidv7(text) IS
'Internal: whether a header is a bare UUIDv7, which is a key in every format.';

-- Reads the value of a header Idempotency-Key, bare or as a quoted string (RFC 9651), whose
-- parameters are ignored. Returns NULL if the value does not have the format.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_key_of_header(
  value text, format text DEFAULT @extschema@.idempotency_setting('key_format'::text))
RETURNS uuid
LANGUAGE plpgsql STABLE
-- The function sets its own search_path. Otherwise PostgreSQL would spend time on planning it again
-- whenever a caller has a different search_path.
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  bare text;
  is_quoted boolean;
BEGIN
  IF @extschema@.idempotency_is_uuidv7(value) THEN
    RETURN value::uuid;
  ELSIF octet_length(value) > 1024 THEN -- the libraries cut a longer value off
    RETURN NULL;
  END IF;

  bare := btrim(value, E' \t');
  is_quoted := bare LIKE '"%';
  IF is_quoted THEN
    IF length(regexp_replace(bare, $re$^"(?:[^"\\]|\\.)*"$re$, '')) > 255 THEN
      RETURN NULL; -- the parameters are too long
    END IF;
    -- Parse a quoted header value with optional parameters (RFC 9651), such as "abc";n=1. The first
    -- line of the pattern matches the quoted key, and the second a parameter's name. The further
    -- lines match the types that a parameter's value can have.
    bare := substring(bare FROM
      E'^"((?:[ !#-\\[\\]-~]|\\\\["\\\\])*)"'
      '(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:'
        '-?[0-9]{1,12}[.][0-9]{1,3}'
        '|-?[0-9]{1,15}'
        '|"(?:[ !#-\\[\\]-~]|\\\\["\\\\])*"'
        '|[A-Za-z*][-!#$%&''*+.^_`|~0-9A-Za-z:/]*'
        '|:[A-Za-z0-9+/=]*:'
        '|[?][01]'
        '|@-?[0-9]{1,15}'
        '|%"(?:[ !#$&-~]|%[0-9a-f]{2})*"'
      '))?)*$');
    bare := regexp_replace(bare, E'\\\\(.)', E'\\1', 'g');
  END IF;

  IF @extschema@.idempotency_is_uuid(bare)
    AND bare <> '00000000-0000-0000-0000-000000000000'
    AND (format IN ('uuid', 'text')
      OR substr(bare, 15, 1) = '7' AND strpos('89abAB', substr(bare, 20, 1)) > 0)
  THEN
    RETURN bare::uuid;
  ELSIF NOT is_quoted AND bare !~ '^[!#-+.-~-]*$' THEN
    -- An unquoted key has no spaces, quotes or commas. A comma means that two headers were joined.
    RETURN NULL;
  ELSIF length(bare) BETWEEN 1 AND 255
    AND (format = 'text'
      -- Some browsers add their own Idempotency-Key to each form: a quoted number of up to 20
      -- digits. We accept such a key in every format.
      OR is_quoted AND bare ~ '^[0-9]{1,20}$')
  THEN
    RETURN @extschema@.idempotency_key(VARIADIC ARRAY[bare]);
  END IF;
  RETURN NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_key_of_header(text, text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid under '
'this session''s `key_format`, so use `idempotency_lookup` to find a request. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_placeholder(value text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN value IN ('undefined', 'null', 'None', 'NaN', '[object Object]',
  '"undefined"', '"null"', '"None"', '"NaN"', '"[object Object]"');

COMMENT ON FUNCTION @extschema@.idempotency_is_placeholder(text) IS
'Internal: whether a header is the text that a missing variable turns into.';

-- Rows of format 5 and earlier can have a placeholder as their key, which stays valid for as long
-- as it is stored.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_stored(principal uuid, id uuid)
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id AND k.expires_at > clock_timestamp());
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_is_stored(uuid, uuid) IS
'Internal: whether a key has a row that has not expired.';

-- Tells whether a client may have sent the key of a step, which is a version 8 UUID, as its own
-- key. If key_format is "text", other keys are hashed to version 8 UUIDs too, but a client cannot
-- choose that hash. So the result is true only if the header, "given", contains the UUID itself.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_could_be_step(key uuid, given text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN key::text LIKE '______________8%'
  AND pg_catalog.strpos(pg_catalog.lower(given), key::text) > 0;

COMMENT ON FUNCTION @extschema@.idempotency_could_be_step(uuid, text) IS
'Internal: whether the client has sent this very key, and it is of the kind that steps have.';

-- Makes PostgreSQL check each second whether the connection is still open, so that a killed
-- application frees its key. Windows is left out, because PostgreSQL refuses the setting there.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_watch_client()
RETURNS text
LANGUAGE sql
RETURN CASE
  WHEN pg_catalog.current_setting('client_connection_check_interval') = '0'
    AND pg_catalog.current_setting('dynamic_shared_memory_type') <> 'windows'
  THEN pg_catalog.set_config('client_connection_check_interval', '1s', true)
END;

COMMENT ON FUNCTION @extschema@.idempotency_watch_client() IS
'Internal: has PostgreSQL watch the connection, so a killed application frees its key in a second.';

-- Limits the idle time of this transaction, because a handler can wait for something that waits for
-- its locks, such as a second connection. PostgreSQL cannot see that deadlock.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_limit_idle_time()
RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
  IF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
    RETURN NULL;
  ELSIF @extschema@.idempotency_setting_is('idle_timeout', '30min') THEN
    RETURN set_config('idle_in_transaction_session_timeout', '30min', true);
  END IF;
  RETURN set_config('idle_in_transaction_session_timeout', coalesce(ceil(1000 * extract(
    epoch FROM nullif(@extschema@.idempotency_setting('idle_timeout'::text), 'off')::interval)),
    0)::text, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_limit_idle_time() IS
'Internal: applies idle_timeout to this transaction, unless the session has a limit of its own.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_as_text(
  response @extschema@.idempotency_http_response,
  OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql
AS $$
BEGIN
  IF response.binary_body IS NOT NULL THEN
    RAISE feature_not_supported USING
      MESSAGE = 'the stored response is binary',
      DETAIL = 'idempotency_close has stored it, and this function returns only text.',
      HINT = 'Update the library of this service.';
  END IF;
  status := response.status;
  headers := response.headers;
  body := response.body;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_as_text(@extschema@.idempotency_http_response) IS
'Internal: returns a response as text, and raises an error if it is binary.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_begin_request(
  principal_id uuid,
  key text,
  action text,
  request_sha256 bytea,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  could_be_step boolean := @extschema@.idempotency_could_be_step(id, key);
  label text := '';
  claim @extschema@.idempotency_claim_result;
  ignored text;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- without a principal or a key, the request runs unprotected
  ELSIF id IS NULL
    OR @extschema@.idempotency_is_placeholder(key)
      AND NOT @extschema@.idempotency_is_stored(principal_id, id)
  THEN
    SELECT p.status, p.headers, p.body INTO status, headers, body
    FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key) AS p;
    RETURN;
  END IF;

  -- The label "(header) " records that a client, and not a step, has chosen this key.
  IF could_be_step AND action <> '' THEN
    label := '(header) ';
  END IF;
  claim := @extschema@.idempotency_claim(
    principal_id, id, label || action, request_sha256, ttl, at, true, id);
  IF claim.outcome = 'started' THEN
    ignored := @extschema@.idempotency_watch_client() || @extschema@.idempotency_limit_idle_time();
    RETURN;
  ELSIF claim.outcome = 'replay'
    AND could_be_step
    AND @extschema@.idempotency_is_of_other_kind(
      '@extschema@.idempotency_keys'::regclass, principal_id, id, action, false)
  THEN
    claim.outcome := 'reuse';
  END IF;

  SELECT * INTO status, headers, body
  FROM @extschema@.idempotency_as_text(@extschema@.idempotency_unless_sealed(
    @extschema@.idempotency_response(claim, location, correlation_id), correlation_id));
  IF claim.outcome IN ('waited', 'unknown_principal') THEN
    RAISE EXCEPTION USING
      ERRCODE = CASE claim.outcome WHEN 'waited' THEN 'IK001' ELSE '23503' END,
      MESSAGE = CASE claim.outcome
        WHEN 'waited' THEN 'the first request with this key is still running'
        ELSE 'the principal does not exist'
      END,
      DETAIL = (
        SELECT row_to_json(response)
        FROM (SELECT status AS status, headers AS headers, body AS body) AS response),
      HINT = 'Roll back, and send the response in the detail.';
  END IF;
END
$$;

-- A SECURITY DEFINER function cannot see who calls it, but the check of its argument's domain can.
CREATE DOMAIN @extschema@.idempotency_id_from_reader AS uuid
CONSTRAINT caller_may_read_idempotency_keys
CHECK (pg_catalog.has_any_column_privilege('@extschema@.idempotency_keys'::text, 'SELECT'));

-- SECURITY DEFINER, because the caller may have no privileges on the table of principals.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_principal(id @extschema@.idempotency_id_from_reader)
RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  query text;
  is_there boolean;
BEGIN
  FOR query IN
    SELECT format('SELECT EXISTS (SELECT FROM %s %s WHERE %I = $1)',
      CASE WHEN relkind <> 'p' THEN 'ONLY' END, confrelid::regclass, theirs.attname)
    FROM pg_constraint
    JOIN pg_class AS principals ON principals.oid = confrelid
    JOIN pg_attribute AS ours ON ours.attrelid = conrelid AND ARRAY[ours.attnum] = conkey
    JOIN pg_attribute AS theirs ON theirs.attrelid = confrelid AND theirs.attnum = confkey[1]
    WHERE conrelid = '@extschema@.idempotency_keys'::regclass
    AND contype = 'f'
    AND conparentid = 0
    AND ours.attname = 'principal_id'
    -- This function runs as its owner, CURRENT_USER. We search the principals table only if
    -- CURRENT_USER sees all its rows, and the table's owner is a member of CURRENT_USER. Any other
    -- table owner could gain privileges, by making our SELECT run code. If we do not search, we
    -- return true, and the foreign key checks the principal at the claim.
    AND has_column_privilege(confrelid, theirs.attnum, 'SELECT')
    AND NOT row_security_active(confrelid)
    AND pg_has_role(principals.relowner, CURRENT_USER, 'MEMBER')
  LOOP
    EXECUTE query INTO is_there USING id::uuid;
    IF NOT is_there THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_principal(@extschema@.idempotency_id_from_reader) IS
'Internal: whether the foreign keys of the table of keys accept a principal.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_find_request(
  principal_id uuid,
  key text,
  request_sha256 bytea DEFAULT NULL,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  stored record;
  claim @extschema@.idempotency_claim_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- without a principal or a key, there is nothing to find
  ELSIF id IS NULL THEN
    -- The key is invalid in this session's key_format. The service that stored it may use another
    -- format, so we look it up in the format text, which accepts every key.
    id := @extschema@.idempotency_key_of_header(key, 'text');
    PERFORM FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal_id AND k.key = id;
    IF NOT FOUND THEN
      SELECT p.status, p.headers, p.body INTO status, headers, body
      FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key) AS p;
      RETURN;
    END IF;
  END IF;
  IF length(request_sha256) <> 32 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'request_sha256 must have 32 bytes',
      DETAIL = format('It has %s.', length(request_sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  ELSIF NOT isfinite(at) THEN
    RAISE invalid_parameter_value USING
      MESSAGE = '"at" must be finite',
      HINT = 'Leave it out to use the server''s clock.';
  END IF;

  SELECT * INTO stored
  FROM @extschema@.idempotency_keys AS k
  WHERE k.principal_id = principal_id AND k.key = id;
  IF NOT FOUND THEN
    IF NOT @extschema@.idempotency_has_principal(
      principal_id::@extschema@.idempotency_id_from_reader)
    THEN
      SELECT p.status, p.headers, p.body INTO status, headers, body
      FROM @extschema@.idempotency_problem('unknown_principal', correlation_id) AS p;
    END IF;
  ELSIF stored.expires_at <= coalesce(at, clock_timestamp()) THEN
    RETURN;
  ELSIF stored.state = 'in_progress'
    AND stored.response_status IN (100, 101)
  THEN
    -- An attempt with own commits holds the key.
    SELECT p.status, p.headers, p.body INTO status, headers, body
    FROM @extschema@.idempotency_problem('request_in_progress', correlation_id) AS p;
  ELSIF stored.state = 'completed' THEN
    claim := (
      CASE
        WHEN NOT @extschema@.idempotency_is_comparable(stored.request_sha256::bytea, request_sha256)
        THEN 'other_secret'
        WHEN NOT @extschema@.idempotency_is_same_request(
          stored.request_sha256::bytea, request_sha256)
        THEN 'reuse'
        ELSE 'replay'
      END,
      stored.response_status, stored.response_body, stored.resource_id, NULL, NULL, NULL);
    IF claim.outcome = 'replay' AND claim.response_status = 102 THEN
      RETURN; -- the request has committed a step, but has no response yet
    ELSIF claim.outcome = 'replay'
      AND @extschema@.idempotency_could_be_step(id, key)
      AND @extschema@.idempotency_is_of_other_kind(
        '@extschema@.idempotency_keys'::regclass, principal_id, id, NULL, false)
    THEN
      claim.outcome := 'reuse';
    END IF;
    SELECT * INTO status, headers, body
    FROM @extschema@.idempotency_as_text(@extschema@.idempotency_unless_sealed(
      @extschema@.idempotency_response(claim, location, correlation_id), correlation_id));
  END IF;
END
$$;

-- The argument "given" holds the handler's headers. If it is NULL, the body is treated as JSON.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_text(
  principal_id uuid, key text, status integer, body text, one_time_secret boolean,
  resource_id uuid, location text, given jsonb)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
AS $$
DECLARE
  id uuid;
  ending @extschema@.idempotency_ending;
BEGIN
  IF status IS NULL THEN
    PERFORM @extschema@.idempotency_require('status', NULL);
  END IF;
  id := CASE WHEN principal_id IS NOT NULL THEN @extschema@.idempotency_key_of_header(key) END;
  IF id IS NOT NULL
    AND NOT @extschema@.idempotency_succeeds(status, given)
    AND NOT @extschema@.idempotency_is_final_error(status, given, one_time_secret, false)
  THEN
    RETURN (false, '{}'::json, nullif(body, ''));
  END IF;
  ending := @extschema@.idempotency_end(principal_id, id,
    status, nullif(body, ''), NULL::bytea, given, one_time_secret, false, resource_id, location);
  RETURN (ending.stored, ending.headers, coalesce(ending.new_body, nullif(body, '')));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_text(
  uuid, text, integer, text, boolean, uuid, text, jsonb) IS
'Internal: ends a request for idempotency_end_request and idempotency_end_with_headers.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_request(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL
)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN @extschema@.idempotency_end_text(
    principal_id, key, status, body, one_time_secret, resource_id, location, NULL::jsonb);
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_with_headers(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  headers json DEFAULT '{}'
)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN @extschema@.idempotency_end_text(
    principal_id, key, status, body, one_time_secret, resource_id, location,
    @extschema@.idempotency_given_headers(headers::jsonb));
END
$$;
-- The cleanup of expired keys, in PL/pgSQL.

-- Deletes one batch of expired keys. A key stays for wait_timeout after it has expired, because a
-- retry may still be waiting for the first request with that key.
--
-- We read wait_timeout from the session's cache, idempotency_valid.wait_timeout, which the caller
-- fills by calling idempotency_setting. A SECURITY DEFINER function must not make that call itself,
-- because the schema's owner could replace idempotency_setting.
--
-- While an old transaction runs, such as a dump, the index keeps the entries of deleted keys. To
-- skip those entries, each batch begins at the expiry time where the previous batch ended. The
-- setting idempotency_cleanup.reached holds that time, and idempotency_cleanup.open_cases tells the
-- caller how many open cases the batch has deleted.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_delete_expired(batch_size integer)
RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $$
DECLARE
  moment timestamptz := clock_timestamp() - greatest(
    coalesce(nullif(current_setting('idempotency_valid.wait_timeout', true), ''), '10s')::interval,
    '0');
  reached timestamptz :=
    coalesce(nullif(current_setting('idempotency_cleanup.reached', true), ''), '-infinity');
  deleted integer;
  open_cases integer;
  policies text;
  sees_all boolean;
BEGIN
  IF batch_size < 1 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'batch_size must be positive',
      HINT = 'Leave it out to use idempotency.cleanup_batch_size.';
  ELSIF (
    SELECT count(*) < 5
    FROM pg_attribute
    WHERE attrelid = '@extschema@.idempotency_keys'::regclass
    AND attname IN ('principal_id', 'key', 'request_sha256', 'response_status', 'expires_at'))
  THEN
    -- An application may have a table of the same name, with rows that expire too.
    RAISE SQLSTATE 'IK005' USING
      MESSAGE = 'table idempotency_keys has an unexpected definition',
      DETAIL = 'It lacks some of our columns, so the cleanup deletes nothing.',
      HINT = 'Run SELECT @extschema@.idempotency_install(); which says what to do.';
  ELSIF (
    SELECT pg_get_userbyid(relowner) <> CURRENT_USER
    FROM pg_class
    WHERE oid = '@extschema@.idempotency_keys'::regclass)
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'the functions of pg_idempotency do not belong to '
        'the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  ELSIF (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) AND EXISTS (
    SELECT FROM pg_trigger
    WHERE tgrelid = '@extschema@.idempotency_keys'::regclass AND tgenabled <> 'D'
    AND tgtype & 8 <> 0) -- it fires on DELETE
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'the cleanup would run a trigger as a superuser',
      DETAIL = 'The cleanup acts as the owner of the table idempotency_keys, who is a superuser.',
      HINT = 'To give the table a safe owner, let a superuser run: '
        'SELECT @extschema@.idempotency_install();';
  END IF;

  -- With FORCE ROW LEVEL SECURITY, the policies apply to this function too. Only the extension can
  -- bypass them. A policy that shows a single principal would hide the expired keys without an
  -- error. So we evaluate the policies on a made-up expired key of a random principal, and raise an
  -- error if they would hide that key.
  IF row_security_active('@extschema@.idempotency_keys') THEN
    SELECT string_agg(allows, ' AND ') INTO policies
    FROM unnest('{r, w, d}'::"char"[]) AS command, LATERAL (
      SELECT format('(%s) AND (%s)',
        coalesce(string_agg(condition, ' OR ') FILTER (WHERE polpermissive), 'false'),
        coalesce(string_agg(condition, ' AND ') FILTER (WHERE NOT polpermissive), 'true'))
      FROM pg_policy, pg_get_expr(polqual, polrelid) AS condition
      WHERE polrelid = '@extschema@.idempotency_keys'::regclass AND polcmd IN (command, '*')
      AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE'))
    ) AS of_command (allows);
    EXECUTE format('SELECT %s FROM jsonb_populate_record(NULL::%s, $1) AS idempotency_keys',
      policies, '@extschema@.idempotency_keys')
    INTO sees_all
    USING jsonb_build_object('principal_id', gen_random_uuid(), 'key', gen_random_uuid(),
      'action', '', 'state', 'completed', 'response_status', 200,
      'created_at', '-infinity', 'expires_at', '-infinity');
    IF sees_all IS NOT TRUE THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'row-level security hides the expired keys from the cleanup',
        DETAIL = 'The policies of idempotency_keys are forced on its owner, and do not let '
          'the owner read, lock and delete the keys of all principals.',
        HINT = format('Run: CREATE POLICY expired_keys ON %s TO %I USING (expires_at < now());',
          '@extschema@.idempotency_keys', CURRENT_USER);
    END IF;
  END IF;

  WITH batch AS (
    DELETE FROM @extschema@.idempotency_keys
    WHERE ctid = ANY (ARRAY(
      SELECT ctid
      FROM @extschema@.idempotency_keys
      WHERE expires_at BETWEEN reached AND moment
      ORDER BY expires_at
      LIMIT coalesce(
        batch_size,
        nullif(current_setting('idempotency_valid.cleanup_batch_size', true), '')::integer,
        1000)
      FOR UPDATE SKIP LOCKED))
    -- As in idempotency_state_of_attempt, for a key that has expired and so cannot be running.
    RETURNING expires_at, response_status = 101 AND state = 'in_progress'
      AND NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)' AS is_open_case)
  SELECT count(*), count(*) FILTER (WHERE is_open_case), coalesce(max(expires_at), reached)
  INTO deleted, open_cases, reached
  FROM batch;
  SET CONSTRAINTS ALL IMMEDIATE; -- at the commit, a deferred trigger would run as our caller
  PERFORM set_config('idempotency_cleanup.open_cases', open_cases::text, true);
  PERFORM set_config('idempotency_cleanup.reached', reached::text, true);
  RETURN deleted;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_delete_expired(integer) IS
'Internal: deletes one batch of expired keys with the privileges of the owner of the table.';

CREATE OR REPLACE PROCEDURE @extschema@.idempotency_cleanup(batch_size integer DEFAULT NULL)
LANGUAGE plpgsql
AS $$
DECLARE
  deleted integer;
  total bigint := 0;
  open_cases bigint := 0;
  reached pg_catalog.text;
BEGIN
  PERFORM @extschema@.idempotency_setting('wait_timeout'::pg_catalog.text);
  IF batch_size IS NULL THEN
    PERFORM @extschema@.idempotency_setting('cleanup_batch_size'::pg_catalog.text);
  END IF;
  LOOP
    PERFORM pg_catalog.set_config('idempotency_cleanup.reached', reached, true);
    deleted := @extschema@.idempotency_delete_expired(batch_size);
    reached := pg_catalog.current_setting('idempotency_cleanup.reached');
    open_cases := open_cases
      OPERATOR(pg_catalog.+) pg_catalog.current_setting('idempotency_cleanup.open_cases')::bigint;
    COMMIT;
    EXIT WHEN deleted OPERATOR(pg_catalog.=) 0;
    total := total OPERATOR(pg_catalog.+) deleted;
  END LOOP;
  IF open_cases OPERATOR(pg_catalog.>) 0 THEN
    RAISE WARNING 'expired idempotency keys with an unknown outcome deleted: %', open_cases USING
      DETAIL = 'Nobody has settled these cases, so a retry would now run its request again.',
      HINT = 'To keep cases longer, raise idempotency.unknown_outcome_ttl, and call '
        'idempotency_prolong_cases for the existing ones.';
  END IF;
  RAISE NOTICE 'expired idempotency keys deleted: %', total;
END
$$;
-- idempotency_open in PL/pgSQL: claims the key of an HTTP request or of one of its steps, and tells
-- the library what to do next.

-- Returns the key in the hidden fields of a form. Several different keys are joined with commas, so
-- that the request is refused like one with two Idempotency-Key headers.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_form_key(fields jsonb)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF fields -> 1 IS NULL THEN
    RETURN nullif(fields ->> 0, ''); -- the usual case, without a query
  END IF;
  RETURN (
    SELECT string_agg(DISTINCT field, ', ')
    FROM jsonb_array_elements_text(fields) AS field
    WHERE field <> '');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_form_key(jsonb) IS
'Internal: the values of the hidden field of a form as one key.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_claim_over_draft(
  principal uuid, id uuid, action text, fingerprint bytea, ttl interval, attempt uuid,
  marks_first boolean,
  OUT claim @extschema@.idempotency_claim_result, OUT replaced_draft text)
LANGUAGE plpgsql
AS $$
DECLARE
  was_draft boolean;
BEGIN
  -- Concurrent requests of the same form can each store a new draft, so we may need several tries.
  -- No form has 100 requests running at once.
  FOR tries IN 1..100 LOOP
    SELECT * INTO was_draft, replaced_draft
    FROM @extschema@.idempotency_take_draft(
      '@extschema@.idempotency_keys'::regclass, principal, id, fingerprint);
    -- Claim again even if the row is no longer a draft. In a double click, the first click may have
    -- just replaced the draft with its own response. The claim then gives the second click a
    -- replay.
    claim := @extschema@.idempotency_claim(
      principal, id, action, fingerprint, ttl, NULL::timestamptz, true, id, attempt, marks_first);
    EXIT WHEN claim.outcome <> 'reuse' OR NOT was_draft;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_claim_over_draft(
  uuid, uuid, text, bytea, interval, uuid, boolean) IS
'Internal: claims the key of a form after the outcome reuse, if its row is a draft.';

-- Refuses a request, and names the stored fingerprint. A library that has its secret opens again.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_offer_other_secret(
  principal uuid, id uuid, correlation_id text)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  stored bytea := (
    SELECT k.request_sha256
    FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id);
  reply @extschema@.idempotency_next;
BEGIN
  IF stored IS NULL THEN -- the key was freed just now
    RETURN @extschema@.idempotency_with_response('send',
      @extschema@.idempotency_problem('request_in_progress', correlation_id));
  END IF;
  reply := @extschema@.idempotency_with_response('send',
    @extschema@.idempotency_problem('other_secret', correlation_id));
  reply.claim := json_build_object('fingerprint', encode(stored, 'hex'));
  RETURN reply;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_offer_other_secret(uuid, uuid, text) IS
'Internal: the next step of a request whose key is stored under another secret.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_next_after(
  claim @extschema@.idempotency_claim_result, request jsonb, previous json, principal uuid)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
AS $$
DECLARE
  location text := request ->> 'location';
  response @extschema@.idempotency_http_response;
  is_added boolean;
  is_readable boolean;
BEGIN
  IF claim.outcome = 'in_progress' THEN
    RETURN @extschema@.idempotency_during_attempt(claim.created_at, request);
  ELSIF claim.outcome = 'unknown_principal'
    AND request -> 'create_principal' IS DISTINCT FROM 'false'
  THEN
    is_added := @extschema@.idempotency_add_principal(principal);
    IF is_added THEN
      RETURN ('commit_and_again', NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
    END IF;
  END IF;

  -- Find out whether the stored response is the caller's own, from a COMMIT whose reply was lost.
  -- We compare created_at too, because after a failover another transaction can have the same xid.
  IF claim.outcome = 'replay' AND claim.created_at = (previous ->> 'created_at')::timestamptz THEN
    IF pg_xact_status((previous ->> 'xid')::xid8) = 'committed' THEN
      RETURN @extschema@.idempotency_with_response('committed',
        @extschema@.idempotency_first_response(claim, location));
    END IF;
  END IF;

  response := @extschema@.idempotency_response(claim, location, request ->> 'correlation_id');
  -- Under a keyed fingerprint each binary body is sealed, so one without the marker is damaged, and
  -- the library would send it as it is.
  is_readable := CASE
    WHEN response.binary_body IS NULL THEN true
    WHEN @extschema@.idempotency_has_marker(response.binary_body) THEN request @> '{"sealed": true}'
    ELSE NOT @extschema@.idempotency_has_marker(decode(request ->> 'fingerprint', 'hex'))
  END;
  IF NOT is_readable THEN
    response := @extschema@.idempotency_problem('other_secret', request ->> 'correlation_id');
  ELSIF claim.outcome = 'replay' AND request -> 'replay_cookies' = 'true' THEN
    response.headers := @extschema@.idempotency_with_cookies(
      response.headers, claim.response_status::integer, claim.response_body);
  END IF;
  RETURN @extschema@.idempotency_with_response(
    CASE WHEN request ->> 'step' IS NOT NULL AND response.status = 200 THEN 'skip' ELSE 'send' END,
    response);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_next_after(
  @extschema@.idempotency_claim_result, jsonb, json, uuid) IS
'Internal: the next step of a request whose key was not started.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_open(request jsonb, previous json DEFAULT NULL)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  user_id text := request ->> 'user';
  is_existing_handler boolean := request @> '{"existing_handler": true}';
  is_guest boolean;
  guest text;
  principal uuid;
  form_key text;
  given_key text;
  key_format text := request ->> 'key_format';
  key uuid;
  step_key uuid;
  key_after_redirects uuid;
  attempt uuid;
  marks_first boolean := false;
  checked record;
  action text;
  fingerprint bytea;
  older bytea[];
  ttl interval;
  at timestamptz;
  candidate bytea;
  is_usual_key boolean;
  is_labelled boolean := false;
  is_own_principal boolean := false;
  over_draft record;
  replaced_draft text;
  claim @extschema@.idempotency_claim_result;
  opened text;
  earlier_principal text := current_setting('app.principal', true);
  ignored text;
BEGIN
  -- A shortcut: the usual request has only strings and four flags, which one expression can check.
  IF (
    CASE jsonb_typeof(request) WHEN 'object' THEN
      request - '{user, key, key_format, action, fingerprint, location, correlation_id, tenant,
        ttl, step, attempt}'::text[]
        <@ '{"create_principal": false, "mark_first": true, "existing_handler": true,
          "sealed": true}'
      AND (NOT request ? 'mark_first' OR request ->> 'attempt' IS NOT NULL)
      AND NOT request - '{create_principal, mark_first, existing_handler, sealed}'::text[]
        @? 'strict $.* ? (@.type() != "string" && @ != null)'
    END) IS NOT TRUE
  THEN
    PERFORM @extschema@.idempotency_check_members('request', request, '{
      "user": "a string",
      "key": "a string",
      "key_format": "a string",
      "action": "a string",
      "fingerprint": "a string",
      "location": "a string",
      "correlation_id": "a string",
      "tenant": "a string",
      "ttl": "a string",
      "at": "a string",
      "step": "a string",
      "attempt": "a string",
      "form_keys": "an array of strings",
      "older_fingerprints": "an array of strings",
      "create_principal": "true or false",
      "guest": "true or false",
      "replay_cookies": "true or false",
      "mark_first": "true or false",
      "existing_handler": "true or false",
      "sealed": "true or false",
      "by_script": "true or false"}'::jsonb);
    IF request @> '{"mark_first": true}' AND request ->> 'attempt' IS NULL THEN
      PERFORM @extschema@.idempotency_refuse_member(
        'request', 'mark_first', 'left out if there is no attempt');
    END IF;
    form_key := @extschema@.idempotency_form_key(request -> 'form_keys');
    is_guest := request -> 'guest' = 'true';
    IF request ->> 'at' IS NOT NULL THEN
      at := (request ->> 'at')::timestamptz;
      -- Attempts and drafts go by the server's clock.
      IF form_key IS NOT NULL OR request ->> 'attempt' IS NOT NULL OR is_existing_handler THEN
        PERFORM @extschema@.idempotency_refuse_member(
          'request', 'at', 'left out for an attempt, a form or an existing handler');
      END IF;
    END IF;
  END IF;
  IF request ? 'attempt' THEN
    attempt := @extschema@.idempotency_attempt_of(request);
    marks_first := request @> '{"mark_first": true}';
  END IF;

  IF @extschema@.idempotency_is_uuid(user_id) THEN
    principal := user_id::uuid;
  END IF;
  IF is_guest THEN -- visitors come and go, so they share one principal
    guest := coalesce(nullif(user_id, ''), @extschema@.idempotency_miss_member('request', 'user'));
    principal := @extschema@.idempotency_key(
      VARIADIC array_remove(ARRAY['guests', request ->> 'tenant'], NULL));
  ELSIF principal IS NULL OR request ->> 'tenant' IS NOT NULL THEN
    user_id := coalesce(
      principal::text,
      nullif(user_id, ''),
      @extschema@.idempotency_miss_member('request', 'user'));
    principal := @extschema@.idempotency_key(
      VARIADIC array_remove(ARRAY['user', request ->> 'tenant', user_id], NULL));
  END IF;
  ignored := set_config('app.principal', principal::text, true)
    || @extschema@.idempotency_watch_client();

  -- The hidden field takes precedence over the header, which some browsers add by themselves.
  given_key := coalesce(form_key, request ->> 'key', '');
  IF key_format NOT IN ('uuidv7', 'uuid', 'text') THEN
    PERFORM @extschema@.idempotency_refuse_member('request', 'key_format', 'uuidv7, uuid or text');
  ELSIF key_format IS NOT NULL OR @extschema@.idempotency_setting_is('key_format', 'auto') THEN
    is_usual_key := @extschema@.idempotency_is_uuidv7(given_key);
  END IF;
  IF is_usual_key THEN
    key := given_key::uuid;
  ELSE
    key_format := coalesce(key_format, @extschema@.idempotency_setting('key_format'::text));
    -- The clients of an existing application choose their keys, and hardly any SDK sends a UUIDv7.
    IF key_format = 'auto' AND is_existing_handler THEN
      key_format := 'text';
    END IF;
    key := @extschema@.idempotency_key_of_header(given_key, key_format);
  END IF;
  IF is_guest AND key IS NOT NULL THEN
    -- The guest's hashed key keeps the time, version and variant of the original key, because
    -- partitions and the check for late retries read them.
    key := overlay(
      overlay(
        @extschema@.idempotency_key(VARIADIC ARRAY['guest', guest, key::text])::text
        PLACING left(key::text, 15) FROM 1)
      PLACING substr(key::text, 20, 1) FROM 20);
  END IF;
  IF is_usual_key IS NOT TRUE THEN
    IF key IS NULL
      OR @extschema@.idempotency_is_placeholder(given_key)
        AND NOT @extschema@.idempotency_is_stored(principal, key)
    THEN
      RETURN @extschema@.idempotency_with_response('send', @extschema@.idempotency_problem(
        'validation_failed', request ->> 'correlation_id', given_key, key_format));
    END IF;
  END IF;

  action := coalesce(
    nullif(request ->> 'action', ''),
    @extschema@.idempotency_miss_member('request', 'action'));
  fingerprint := @extschema@.idempotency_fingerprint_of('fingerprint', coalesce(
    nullif(request ->> 'fingerprint', ''),
    @extschema@.idempotency_miss_member('request', 'fingerprint')));
  IF request ?| '{older_fingerprints,step,ttl}' THEN
    IF request ? 'older_fingerprints' THEN
      older := ARRAY(
        SELECT @extschema@.idempotency_fingerprint_of('older_fingerprints', digits)
        FROM jsonb_array_elements_text(nullif(request -> 'older_fingerprints', 'null')) AS digits);
    END IF;
    IF request ->> 'step' IS NOT NULL THEN
      step_key := @extschema@.idempotency_key(
        VARIADIC ARRAY[principal::text, key::text, 'step ' || (request ->> 'step')]);
      action := action || ' ' || (request ->> 'step');
    END IF;
    ttl := (request ->> 'ttl')::interval;
  END IF;

  IF is_usual_key IS NOT TRUE THEN
    is_labelled := step_key IS NULL AND @extschema@.idempotency_could_be_step(key, given_key);
    IF is_labelled THEN
      action := '(header) ' || action;
    END IF;
  END IF;

  claim := @extschema@.idempotency_claim(
    principal, coalesce(step_key, key), action, fingerprint, ttl, at, true, key,
    attempt, marks_first);
  IF claim.outcome <> 'started' THEN
    FOREACH candidate IN ARRAY coalesce(older, '{}') LOOP
      EXIT WHEN claim.outcome <> 'reuse';
      claim := @extschema@.idempotency_claim(
        principal, coalesce(step_key, key), action, candidate, ttl, at, true, key,
        attempt, marks_first);
    END LOOP;
    IF claim.outcome IN ('reuse', 'in_progress') AND step_key IS NULL THEN
      key_after_redirects := @extschema@.idempotency_follow_redirects(
        '@extschema@.idempotency_keys'::regclass, principal, key, action, fingerprint);
    END IF;
    IF key_after_redirects IS NOT NULL THEN
      key := key_after_redirects;
      FOREACH candidate IN ARRAY fingerprint || older LOOP
        claim := @extschema@.idempotency_claim(
          principal, key, action, candidate, ttl, at, true, key, attempt, marks_first);
        EXIT WHEN claim.outcome <> 'reuse';
      END LOOP;
    END IF;
    IF claim.outcome = 'in_progress' THEN
      IF marks_first THEN
        PERFORM @extschema@.idempotency_unmark_lost_claim(principal, key, attempt);
      END IF;
      checked := @extschema@.idempotency_meet_attempt(
        '@extschema@.idempotency_keys'::regclass, principal,
        coalesce(step_key, key), fingerprint, attempt, @extschema@.idempotency_takeover_seconds());
      IF checked.verdict = 'free' THEN
        claim := @extschema@.idempotency_claim(
          principal, coalesce(step_key, key), action, fingerprint, ttl, at, true, key,
          attempt, marks_first);
      ELSIF checked.verdict = 'other_secret' THEN
        claim.outcome := 'other_secret';
      ELSIF checked.verdict <> 'running' THEN
        RETURN @extschema@.idempotency_after_attempt(
          checked.verdict, checked.first_status, request ->> 'correlation_id');
      END IF;
    END IF;
    IF claim.outcome = 'reuse' AND (form_key IS NOT NULL OR is_existing_handler)
      AND step_key IS NULL
    THEN
      over_draft := @extschema@.idempotency_claim_over_draft(
        principal, key, action, fingerprint, ttl, attempt, marks_first);
      claim := over_draft.claim;
      replaced_draft := over_draft.replaced_draft;
    END IF;
    IF claim.outcome = 'replay'
      AND (is_labelled OR step_key IS NOT NULL)
      AND @extschema@.idempotency_is_of_other_kind('@extschema@.idempotency_keys'::regclass,
        principal, coalesce(step_key, key), request ->> 'action', step_key IS NOT NULL)
    THEN
      claim.outcome := 'reuse';
    END IF;
    IF claim.outcome = 'other_secret' THEN
      RETURN @extschema@.idempotency_offer_other_secret(
        principal, coalesce(step_key, key), request ->> 'correlation_id');
    ELSIF claim.outcome <> 'started' THEN
      RETURN @extschema@.idempotency_next_after(claim, request, previous, principal);
    ELSIF key_after_redirects IS NOT NULL THEN
      PERFORM @extschema@.idempotency_keep_redirects(
        '@extschema@.idempotency_keys'::regclass, principal, key);
    END IF;
  END IF;

  IF attempt IS NULL THEN
    ignored := @extschema@.idempotency_limit_idle_time();
    -- The handler gets back a value that the application has set. Neither the connection's default
    -- (which NULL selects) nor the principal of an earlier request in this transaction is one.
    IF earlier_principal NOT IN ('', principal::text)
      AND earlier_principal
        IS DISTINCT FROM current_setting('idempotency_claim.app_principal', true)
    THEN
      is_own_principal := earlier_principal <> set_config('app.principal', NULL, true);
      ignored := set_config('app.principal',
        CASE WHEN is_own_principal THEN earlier_principal ELSE principal::text END, true);
    END IF;
    IF NOT is_own_principal THEN
      ignored := set_config('idempotency_claim.app_principal', principal::text, true);
    END IF;
  END IF;

  -- xid and created_at tell this claim from every other one.
  opened := format('{"principal_id": "%s", "key": "%s", "xid": "%s", "created_at": %s}',
    principal, key, pg_current_xact_id(), to_json(claim.created_at));
  IF request ?| '{location,step,form_keys,attempt,create_principal,existing_handler}'
    OR claim.has_steps
  THEN
    opened := opened::jsonb || @extschema@.idempotency_passed_on(
      request, step_key, form_key IS NOT NULL, claim.has_steps, replaced_draft, attempt)
      || CASE WHEN attempt IS NULL THEN '{}' ELSE
        jsonb_build_object('action', action, 'expires_at', claim.expires_at)
      END;
  END IF;
  RETURN ('run', NULL, NULL, NULL, opened::json)::@extschema@.idempotency_next;
END
$$;

-- Returns the optional members of the claim, which the library passes on to idempotency_close. The
-- claim of a step includes the action, fingerprint, ttl and "at", because idempotency_close also
-- stores a row for the enclosing HTTP request. The claim of an attempt includes the fingerprint and
-- ttl, because idempotency_close inserts the key again if a crash has lost it.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_passed_on(
  request jsonb, step_key uuid, is_form boolean, has_steps boolean, replaced_draft text,
  attempt uuid)
RETURNS jsonb
LANGUAGE plpgsql
AS $$
DECLARE
  members jsonb := jsonb_build_object(
    'location', request -> 'location',
    'is_form', nullif(is_form, false),
    'existing_handler', nullif(request -> 'existing_handler', 'false'),
    'has_steps', has_steps,
    'by_script', nullif(is_form AND request -> 'by_script' = 'true', false),
    'create_principal',
      CASE WHEN attempt IS NULL THEN nullif(request -> 'create_principal', 'true') END,
    'replaced_draft', replaced_draft);
BEGIN
  IF step_key IS NOT NULL THEN
    members := members || jsonb_build_object(
      'step_key', step_key,
      'sealed', nullif(request -> 'sealed', 'false'),
      'action', request -> 'action',
      'fingerprint', request -> 'fingerprint',
      'ttl', request -> 'ttl',
      'at', request -> 'at',
      'correlation_id', request -> 'correlation_id');
  ELSIF attempt IS NOT NULL THEN
    members := members || jsonb_build_object(
      'attempt', attempt,
      'fingerprint', request -> 'fingerprint',
      'ttl', request -> 'ttl',
      'takeover_seconds', @extschema@.idempotency_takeover_seconds(),
      'correlation_id', request -> 'correlation_id');
  END IF;
  RETURN jsonb_strip_nulls(members);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_passed_on(jsonb, uuid, boolean, boolean, text, uuid) IS
'Internal: the members that only some claims pass on to idempotency_close.';
-- Own commits in PL/pgSQL: idempotency_mark, and the functions through which idempotency_open and
-- idempotency_close call the shared rules in sql/requests/own_commits.sql.

-- idempotency_mark runs with the privileges and the search path of its caller. It is separate from
-- idempotency_set_mark, which is SECURITY DEFINER and so must not call our other functions, because
-- the schema's owner could replace them.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_mark(
  principal_id uuid, key uuid, attempt uuid, always boolean DEFAULT false)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
  -- Do not mark if the transaction has written only to bookkeeping_tables. The first condition is a
  -- shortcut: if that list is empty, idempotency_read_setting caches it as a single space.
  IF pg_catalog.current_setting('idempotency.bookkeeping_tables', true) IS DISTINCT FROM ' '
    AND always IS NOT TRUE
    AND pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL
  THEN
    IF @extschema@.idempotency_wrote_only(
      nullif(@extschema@.idempotency_setting('bookkeeping_tables'::pg_catalog.text), ''))
    THEN
      RETURN false;
    END IF;
  END IF;
  RETURN @extschema@.idempotency_set_mark(principal_id, key, attempt, always);
END
$$;

-- Every role can call this function, because a handler can change its role. Knowing the attempt's
-- id is the permission. Sequential scans are off, because a scan of a small table would make
-- SERIALIZABLE transactions conflict.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_set_mark(
  principal_id uuid, key uuid, attempt uuid, always boolean)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  missing text := CASE
    WHEN principal_id IS NULL THEN 'principal_id'
    WHEN key IS NULL THEN 'key'
    WHEN attempt IS NULL THEN 'attempt'
  END;
  has_policies boolean;
  earlier_principal text;
  earlier_timeout text := current_setting('lock_timeout');
  ignored text; -- an assignment takes less time than PERFORM
BEGIN
  IF missing IS NOT NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = missing || ' must not be null',
      DETAIL = format('The function needs a value for the argument "%s".', missing),
      HINT = format('Pass a value, for example by name: %s => ...', missing);
  ELSIF always IS NOT TRUE AND pg_current_xact_id_if_assigned() IS NULL THEN
    RETURN false;
  END IF;

  PERFORM FROM pg_class
  WHERE oid = to_regclass('@extschema@.idempotency_keys')
  AND pg_has_role(relowner, CURRENT_USER, 'MEMBER');
  IF NOT FOUND THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'the functions of pg_idempotency do not belong to '
        'the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  END IF;

  -- With FORCE ROW LEVEL SECURITY, the policies apply to the owner too.
  has_policies := row_security_active('@extschema@.idempotency_keys');
  IF has_policies THEN
    earlier_principal := current_setting('app.principal', true);
    PERFORM set_config('app.principal', principal_id::text, true);
  END IF;

  -- Limit how long the UPDATE below waits for the key's row. If the handler has deleted the
  -- principal in another open transaction, that transaction locks the row. We would then wait for
  -- the handler while the handler waits for us, and PostgreSQL cannot see that deadlock.
  ignored := CASE earlier_timeout WHEN '0' THEN set_config('lock_timeout', '1min', true) END;

  -- A marked key stays until it gets a response or is settled, unless its claim has a limit. A
  -- write after a response that was no failure makes no open case, so nobody would settle that key.
  UPDATE @extschema@.idempotency_keys AS k
  SET response_status = 101,
    expires_at = CASE
      WHEN k.response_body ? 'case_expires'
        OR k.response_body @? '$.first_status ? (@ < 500 && @ != 408)'
      THEN (k.response_body ->> 'keep_until')::timestamptz
      ELSE 'infinity'
    END
  WHERE k.principal_id = $1 AND k.key = $2 AND k.resource_id = attempt
  AND k.state = 'in_progress' AND k.response_status = 100;
  IF NOT FOUND THEN
    PERFORM FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = $1 AND k.key = $2 AND k.resource_id = attempt
    AND k.state = 'in_progress' AND k.response_status = 101;
  END IF;
  IF NOT FOUND THEN
    IF has_policies AND NOT EXISTS (
      SELECT FROM pg_policy, unnest(polroles) AS role, pg_get_expr(polqual, polrelid) AS condition
      WHERE polrelid = '@extschema@.idempotency_keys'::regclass
      AND polpermissive AND polcmd IN ('w', '*')
      AND (role = 0 OR pg_has_role(role, 'USAGE'))
      -- We look for a policy that lets the table's owner update a key in progress. A policy that
      -- tests only expires_at, as we recommend for the cleanup, does not count, because it shows
      -- only expired keys.
      AND (condition NOT LIKE '%expires_at%' OR condition LIKE '%principal_id%'))
    THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'row-level security hides the keys from the owner of their table',
        DETAIL = 'The policies of idempotency_keys are forced on its owner, who sets the mark.',
        HINT = format('Let the policy for app.principal apply to %I too, as with: '
          'ALTER POLICY own_keys ON %s TO PUBLIC;', CURRENT_USER, '@extschema@.idempotency_keys');
    END IF;
    PERFORM FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = $1 AND k.key = $2;
    IF NOT FOUND THEN
      RAISE SQLSTATE 'IK008' USING
        MESSAGE = 'the idempotency key of this attempt is gone',
        DETAIL = 'The key was deleted with its principal, its request has ended, '
          'or a crash has lost it.',
        HINT = 'Roll back. If the handler deletes its own user, call mark_effect() before that.';
    END IF;
    RAISE SQLSTATE 'IK008' USING
      MESSAGE = 'this attempt no longer holds its idempotency key',
      DETAIL = 'A retry has taken the key over, or the request has ended.',
      HINT = 'Roll back. If the handler is only slow, set idempotency.takeover_after higher.';
  END IF;

  -- A mark has to survive a crash. The handler may charge a card after any mark, since a library
  -- that has seen a mark commit sends no second one for mark_effect().
  IF current_setting('synchronous_commit') = 'off' THEN
    SET LOCAL synchronous_commit = local;
  END IF;
  ignored := set_config('lock_timeout', earlier_timeout, true);
  IF has_policies THEN
    PERFORM set_config('app.principal', earlier_principal, true);
  END IF;
  RETURN true;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_set_mark(uuid, uuid, uuid, boolean) IS
'Internal: the part of idempotency_mark that needs the privileges of the owner.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_takeover_seconds()
RETURNS integer
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN ceil(
    extract(epoch FROM @extschema@.idempotency_setting('takeover_after'::text)::interval));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_takeover_seconds() IS
'Internal: the setting takeover_after in whole seconds.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unmark_lost_claim(principal uuid, id uuid, attempt uuid)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
  UPDATE @extschema@.idempotency_keys
  SET response_status = 100,
    expires_at = (response_body ->> 'keep_until')::timestamptz
  WHERE principal_id = principal AND key = id AND resource_id = attempt
  AND state = 'in_progress' AND response_status = 101
  AND NOT response_body ? 'first_status';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unmark_lost_claim(uuid, uuid, uuid) IS
'Internal: takes back the mark of an earlier idempotency_open with mark_first and this attempt, '
'whose reply was lost, so that the attempt can claim the key again.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_attempt_of(request jsonb)
RETURNS uuid
LANGUAGE plpgsql
AS $$
DECLARE
  attempt text := request ->> 'attempt';
BEGIN
  IF NOT @extschema@.idempotency_is_uuid(attempt) THEN
    PERFORM @extschema@.idempotency_refuse_member('request', 'attempt', 'a UUID');
  ELSIF attempt IS NOT NULL AND request ->> 'step' IS NOT NULL THEN
    PERFORM @extschema@.idempotency_refuse_member('request', 'attempt', 'left out for a step');
  END IF;
  RETURN attempt;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_attempt_of(jsonb) IS
'Internal: the member attempt of a request, or null.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_after_attempt(
  verdict text, first_status integer, correlation_id text)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
AS $$
DECLARE
  problem @extschema@.idempotency_http_response := @extschema@.idempotency_problem(
    CASE verdict WHEN 'reuse' THEN 'idempotency_key_reuse' ELSE verdict END, correlation_id);
BEGIN
  IF verdict <> 'reuse' AND first_status IS NOT NULL THEN
    problem.body := format('%s,"first_status":%s}', left(problem.body, -1), first_status);
  END IF;
  RETURN @extschema@.idempotency_with_response('send', problem);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_after_attempt(text, integer, text) IS
'Internal: the next step of a request that has met an attempt which has written and ended.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_during_attempt(began timestamptz, request jsonb)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
AS $$
DECLARE
  problem @extschema@.idempotency_http_response :=
    @extschema@.idempotency_problem('request_in_progress', request ->> 'correlation_id');
  wait_timeout text := @extschema@.idempotency_setting('wait_timeout'::text);
  pace record := @extschema@.idempotency_pace_retry(
    began, wait_timeout::interval, @extschema@.idempotency_takeover_seconds());
  age_ms bigint := @extschema@.idempotency_age_of_slow_attempt(began);
  has_own_commits boolean := request ->> 'attempt' IS NOT NULL;
BEGIN
  problem.headers := format(
    '{"Content-Type":"application/problem+json","Retry-After":"%s"}', pace.retry_after);
  IF has_own_commits AND pace.running_ms IS NOT NULL THEN
    problem.body := format('%s,"running_ms":%s}', left(problem.body, -1), pace.running_ms);
    RETURN @extschema@.idempotency_with_response('wait', problem);
  ELSIF has_own_commits AND age_ms IS NOT NULL THEN
    problem.body := format('%s,"age_ms":%s}', left(problem.body, -1), age_ms);
  END IF;
  RETURN @extschema@.idempotency_with_response('send', problem);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_during_attempt(timestamptz, jsonb) IS
'Internal: the next step of a request that has met an attempt which is still running.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_close_attempt(
  claim jsonb, response jsonb, status integer, given jsonb, body text, binary_body bytea)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  keys regclass := '@extschema@.idempotency_keys';
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  is_secret boolean := response @> '{"secret": true}';
  is_success boolean := @extschema@.idempotency_succeeds(status, given);
  kind text;
  size numeric :=
    greatest(octet_length(body), length(binary_body), (response ->> 'size')::numeric, 0);
  can_be_stored boolean := status >= 200
    AND (is_success OR NOT is_secret)
    AND NOT response @> '{"incomplete": true}';
  has_mark boolean;
  verdict text;
  times jsonb;
  place tid;
  ending @extschema@.idempotency_ending;
  stored @extschema@.idempotency_claim_result;
  reply @extschema@.idempotency_next;
  ignored text;
BEGIN
  IF size > 64 * 1024 * 1024 OR NOT @extschema@.idempotency_setting_is('response_limit', '64MB')
  THEN
    can_be_stored := can_be_stored
      AND size <= pg_size_bytes(@extschema@.idempotency_setting('response_limit'::text));
  END IF;
  -- With one CASE, each success would also prepare the long test for an error.
  IF is_success THEN
    kind := CASE
      WHEN status >= 300 OR @extschema@.idempotency_is_page(given) THEN 'page'
      ELSE 'success'
    END;
  ELSIF @extschema@.idempotency_is_final_error(
    status, given, is_secret, response @> '{"final": true}')
  THEN
    kind := 'final_error';
  ELSE
    kind := 'other';
  END IF;
  ignored := set_config('app.principal', principal::text, true);
  -- FOR UPDATE waits for a mark that is about to commit.
  SELECT k.response_status = 101, k.ctid, k.response_body INTO has_mark, place, times
  FROM @extschema@.idempotency_keys AS k
  WHERE k.principal_id = principal AND k.key = id
  AND k.resource_id = (claim ->> 'attempt')::uuid AND k.state = 'in_progress'
  FOR UPDATE;
  verdict := @extschema@.idempotency_end_attempt(
    keys, claim, response, kind, can_be_stored, has_mark);
  IF verdict = 'replaced' THEN
    RETURN @extschema@.idempotency_with_response('watch',
      @extschema@.idempotency_problem('request_in_progress', claim ->> 'correlation_id'));
  ELSIF verdict = 'unknown' THEN
    reply := @extschema@.idempotency_after_attempt(
      'outcome_unknown', 500, claim ->> 'correlation_id');
    reply.next := 'watch';
    RETURN reply;
  ELSIF verdict = 'stored_before' THEN
    SELECT k.response_status, k.response_body, k.resource_id
    INTO stored.response_status, stored.response_body, stored.resource_id
    FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id;
    RETURN @extschema@.idempotency_with_response('stored',
      @extschema@.idempotency_first_response(stored, claim ->> 'location'));
  ELSIF verdict <> 'store' THEN
    RETURN (verdict, NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
  END IF;

  ignored := set_config('idempotency_claim.place', place::text, true);
  ending := @extschema@.idempotency_end(principal, id, status, body, binary_body, given, is_secret,
    true, (response ->> 'resource_id')::uuid, claim ->> 'location',
    (times ->> 'expires_at')::timestamptz);
  -- idempotency_end stores every response here, with one exception: a 409 request_in_progress. A
  -- handler can get that from a service that it calls, and pass it on. It is not a final response.
  IF NOT ending.stored THEN
    verdict := @extschema@.idempotency_end_attempt(keys, claim, response, kind, false, has_mark);
    RETURN (verdict, NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
  ELSIF is_secret AND given ? 'Location' THEN
    ending.headers := ending.headers::jsonb - 'Location';
  ELSIF response ? 'cookies' THEN
    PERFORM @extschema@.idempotency_store_cookies(keys, principal, id, ending.headers, response);
  END IF;
  IF is_success AND claim ?| '{is_form,replaced_draft}' THEN
    PERFORM @extschema@.idempotency_end_form(keys, principal, id, status,
      claim ? 'by_script', has_mark OR response @> '{"has_effect": true}' OR claim ? 'has_steps',
      claim ->> 'replaced_draft');
  END IF;
  RETURN (
    'stored', status, ending.headers, convert_to(ending.new_body, 'UTF8'), NULL
  )::@extschema@.idempotency_next;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_close_attempt(
  jsonb, jsonb, integer, jsonb, text, bytea) IS
'Internal: ends an attempt with own commits, with the arguments that idempotency_close has read.';
-- The parts that idempotency_open and idempotency_close share: the checks of their arguments, and
-- their result. docs/protocol.md describes both functions.

-- Raises an error unless the JSON object has only known members of the right types. kinds maps each
-- known member to its type, in the words that the error uses, as in {"status": "a number"}.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_members(argument text, object jsonb, kinds jsonb)
RETURNS void
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  name text;
  value jsonb;
  kind text;
BEGIN
  IF jsonb_typeof(object) IS DISTINCT FROM 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = argument || ' must be a JSON object',
      HINT = 'docs/protocol.md lists the members.';
  END IF;
  FOR name, value IN SELECT * FROM jsonb_each(object) LOOP
    kind := CASE jsonb_typeof(value)
      WHEN 'string' THEN 'a string'
      WHEN 'number' THEN 'a number'
      WHEN 'boolean' THEN 'true or false'
      WHEN 'object' THEN 'an object'
      WHEN 'array' THEN
        CASE WHEN NOT value @? 'strict $[*] ? (@.type() != "string")' THEN 'an array of strings' END
    END;
    IF value = 'null' OR kind = kinds ->> name THEN
      CONTINUE;
    ELSIF kinds ? name THEN
      PERFORM @extschema@.idempotency_refuse_member(argument, name, kinds ->> name);
    END IF;
    RAISE invalid_parameter_value USING
      MESSAGE = format('%s has the unknown member "%s"', argument, name),
      DETAIL = 'The library may be newer than the functions in this database.',
      HINT = 'Correct the name, or update pg_idempotency in this database.';
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_members(text, jsonb, jsonb) IS
'Internal: refuses an argument that is not an object of known members.';

-- The next two functions always raise. They return text, so that they can stand in an expression.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_refuse_member(argument text, name text, expected text)
RETURNS text
LANGUAGE plpgsql
AS $$
BEGIN
  RAISE invalid_parameter_value USING
    MESSAGE = format('the member "%s" of %s must be %s', name, argument, expected),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_refuse_member(text, text, text) IS
'Internal: raises the error for a member of a JSON argument that has a wrong value.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_miss_member(argument text, name text)
RETURNS text
LANGUAGE plpgsql
AS $$
BEGIN
  RAISE null_value_not_allowed USING
    MESSAGE = format('%s needs the member "%s"', argument, name),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_miss_member(text, text) IS
'Internal: raises the error for a member that a JSON argument lacks.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_fingerprint_of(name text, digits text)
RETURNS bytea
LANGUAGE plpgsql
AS $$
BEGIN
  IF length(digits) = 64 AND btrim(convert_to(digits, 'UTF8'), '0123456789abcdefABCDEF') = '' THEN
    RETURN decode(digits, 'hex');
  END IF;
  RETURN @extschema@.idempotency_refuse_member('request', name, '64 hexadecimal digits');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint_of(text, text) IS
'Internal: reads a fingerprint from 64 hexadecimal digits.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_with_response(
  step text, response @extschema@.idempotency_http_response)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN (step, response.status, response.headers,
    coalesce(response.binary_body, convert_to(response.body, 'UTF8')), NULL::json);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_with_response(
  text, @extschema@.idempotency_http_response) IS
'Internal: makes the result of idempotency_open or idempotency_close from a step and a response.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_jsonb(document text)
RETURNS jsonb
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN document::pg_catalog.jsonb;
-- The reports on the keys. A role can be allowed to call them without being allowed to read the
-- table idempotency_keys.
--
-- The reports run with the privileges of their owner. The owner of the schema could gain those
-- privileges by replacing a function that a report calls by name. So the reports' bodies are in
-- standard SQL (BEGIN ATOMIC), whose calls PostgreSQL resolves when it creates the report. A
-- function that a report calls can then be dropped only together with that report.

-- Returns the table of keys, or raises an error if a report would silently miss keys. With FORCE
-- ROW LEVEL SECURITY, the policies apply to the reports too. For the report idempotency_lookup, a
-- policy that shows the keys of app.principal is enough. A report on all keys needs a policy that
-- hides nothing.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_keys_to_read(needs_all_keys boolean)
RETURNS regclass
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass;
BEGIN
  -- We lock the tables before we check their owner. A statement that has waited for a lock looks
  -- the table's name up again, and by then the schema's owner may have replaced the table.
  BEGIN
    LOCK ONLY @extschema@.idempotency_keys, @extschema@.idempotency_settings IN ACCESS SHARE MODE;
    keys := to_regclass('@extschema@.idempotency_keys');
  EXCEPTION WHEN undefined_table OR invalid_schema_name OR insufficient_privilege THEN
    NULL; -- the next check fails, and has a better message
  END;
  IF (
    SELECT count(*) < 2
    FROM pg_class
    WHERE oid IN (keys, to_regclass('@extschema@.idempotency_settings'))
    AND pg_has_role(relowner, CURRENT_USER, 'MEMBER'))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'the functions of pg_idempotency do not belong to '
        'the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate up as the owner of the functions, who must be a member of the '
        'role that owns the table. If only the table belongs to a superuser, give it to the owner '
        'of the functions instead.';
  ELSIF row_security_active(keys) AND NOT (
    SELECT coalesce(bool_and(polpermissive) AND bool_or(
      condition = 'true' OR NOT needs_all_keys AND condition LIKE '%''app.principal''%'), false)
    FROM pg_policy, pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = keys AND polcmd IN ('r', '*')
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'row-level security hides keys from the owner of their table',
      DETAIL = 'The policies of idempotency_keys are forced on its owner, who reads it for you.',
      HINT = format('If that role may read the keys of all users, run: '
        'CREATE POLICY reports ON %s FOR SELECT TO %I USING (true);', keys, CURRENT_USER);
  END IF;
  RETURN keys;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keys_to_read(boolean) IS
'Internal: the table of keys, if it is ours and no policy hides the keys that a report needs.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_lookup(
  user_id text, key text, tenant text DEFAULT NULL, guest boolean DEFAULT false)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT request.*
  FROM @extschema@.idempotency_keys_to_read(false) AS keys,
    @extschema@.idempotency_read_request(
      keys, @extschema@.idempotency_silent_since(), user_id, key, tenant, guest) AS request;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_open_cases()
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT counted.*
  FROM @extschema@.idempotency_keys_to_read(true) AS keys,
    @extschema@.idempotency_count_open_cases(
      keys, @extschema@.idempotency_silent_since()) AS counted;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unfinished_stats()
RETURNS TABLE (requests bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT counted.*
  FROM @extschema@.idempotency_keys_to_read(true) AS keys,
    @extschema@.idempotency_count_unfinished(
      keys, @extschema@.idempotency_silent_since()) AS counted;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_stored_secrets(sample integer DEFAULT 20000)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
  SELECT *
  FROM @extschema@.idempotency_search_secrets(@extschema@.idempotency_keys_to_read(true), sample);
END;
-- Builds the responses that PostgreSQL hands to the library, in PL/pgSQL: our problem documents,
-- and stored responses with their headers.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_problem(
  code text, correlation_id text, key text DEFAULT NULL, key_format text DEFAULT NULL)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer;
  headers json;
  body text;
  title text;
  detail text;
  errors json;
  reason text;
  hint text;
BEGIN
  IF @extschema@.idempotency_is_placeholder(key) THEN
    code := 'placeholder';
  END IF;
  CASE code
    WHEN 'validation_failed' THEN
      status := 400;
      title := 'Bad Request';
      key_format := coalesce(key_format, @extschema@.idempotency_setting('key_format'::text));
      detail := format('The header Idempotency-Key must be %s.',
        CASE key_format
          WHEN 'text' THEN '1 to 255 visible characters'
          WHEN 'uuid' THEN 'one UUID'
          ELSE 'one UUID of version 7'
        END);
      errors := json_build_array(row_to_json(e))
      FROM (
        SELECT
          '#header/Idempotency-Key' AS pointer,
          CASE key WHEN '' THEN 'required' ELSE 'invalid_format' END AS code,
          detail) AS e;
      IF @extschema@.idempotency_key_of_header(key, 'text') IS NOT NULL THEN
        hint := 'Make the key with a generator of ' || CASE key_format
          WHEN 'uuid' THEN 'UUIDs, such as randomUUID in JavaScript.'
          ELSE 'UUIDv7. Most generators make version 4 by default.'
        END;
      END IF;
    WHEN 'clock_ahead', 'placeholder' THEN
      status := 400;
      title := 'Bad Request';
      detail := CASE code
        WHEN 'placeholder' THEN format('The header Idempotency-Key is %s, so the client''s '
          'variable does not hold a key. Generate a key for each operation.', key)
        ELSE 'The time in the header Idempotency-Key is too far ahead. Correct your clock.'
      END;
      errors := json_build_array(row_to_json(e))
      FROM (SELECT '#header/Idempotency-Key' AS pointer, code, detail) AS e;
      code := 'validation_failed';
    WHEN 'idempotency_key_expired' THEN
      status := 410;
      title := 'Gone';
      detail := 'This Idempotency-Key is too old. '
        'Check whether its first request took effect before you send a new one.';
    WHEN 'unknown_principal' THEN
      status := 401;
      title := 'Unauthorized';
      detail := 'The principal of this request does not exist.';
    WHEN 'request_in_progress' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key is still running. '
        'Retry later with the same key.';
    WHEN 'outcome_unknown' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key has changed data, and did not finish. '
        'Check its result before you send a new key.';
    WHEN 'other_secret' THEN
      status := 409;
      title := 'Conflict';
      detail := 'This server cannot read the first request with this Idempotency-Key. '
        'Check its result before you send a new key.';
      reason := code;
      code := 'outcome_unknown';
    WHEN 'response_not_kept' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key has finished, '
        'but its response could not be stored. Its status is in first_status.';
    WHEN 'conflict' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first response had a secret that is shown only once.';
      reason := 'one_time_secret';
      hint := 'create a new one';
    WHEN 'idempotency_key_reuse' THEN
      status := @extschema@.idempotency_setting('reuse_status'::text);
      title := CASE status WHEN 409 THEN 'Conflict' ELSE 'Unprocessable Content' END;
      detail := 'This Idempotency-Key belongs to another request. Use a new key for a new request.';
  END CASE;

  headers := json_strip_nulls(row_to_json(h))
  FROM (
    SELECT
      'application/problem+json' AS "Content-Type",
      CASE code WHEN 'request_in_progress' THEN '1' END AS "Retry-After",
      CASE code WHEN 'conflict' THEN 'true' END AS "Idempotent-Replay",
      CASE code WHEN 'conflict' THEN 'no-store' END AS "Cache-Control") AS h;
  body := json_strip_nulls(row_to_json(p))
  FROM (
    SELECT
      replace(@extschema@.idempotency_setting('error_url'::text), '{code}', code) AS type,
      title, status, detail, code, errors, reason, hint,
      nullif(correlation_id, '') AS correlation_id) AS p;
  RETURN (status, headers, body, NULL::bytea);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_problem(text, text, text, text) IS
'Internal: the response for an error of pg_idempotency (RFC 9457).';

-- This function uses PL/pgSQL, because with LANGUAGE sql PostgreSQL would plan it in each request.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_headers(
  status integer, body jsonb, resource_id uuid, location text, is_replay boolean)
RETURNS json
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF status / 100 = 2 AND NOT body ? 'version' AND location IS NULL THEN
    -- A shortcut for the usual response, with the same result as the expression below.
    RETURN CASE
      WHEN is_replay THEN json
        '{"Content-Type":"application/json","Cache-Control":"no-store","Idempotent-Replay":"true"}'
      ELSE '{"Content-Type":"application/json","Cache-Control":"no-store"}'
    END;
  END IF;
  RETURN json_strip_nulls(json_build_object(
    'Content-Type', CASE
      WHEN body IS NOT NULL THEN
        CASE WHEN status / 100 = 2 THEN 'application/json' ELSE 'application/problem+json' END
    END,
    'ETag', CASE
      WHEN status / 100 = 2
        AND jsonb_typeof(body -> 'version') = 'number'
        AND body ->> 'version' ~ '^-?[0-9]+$'
      THEN format('"%s"', body ->> 'version')
    END,
    'Location', CASE
      WHEN status = 201 THEN replace(nullif(location, ''), '{resource_id}', resource_id::text)
    END,
    'Cache-Control', 'no-store',
    'Idempotent-Replay', CASE WHEN is_replay THEN 'true' END));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_headers(integer, jsonb, uuid, text, boolean) IS
'Internal: the headers that the first response and its replays have in common.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_restore(
  claim @extschema@.idempotency_claim_result, location text, is_replay boolean)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
DECLARE
  result @extschema@.idempotency_http_response;
  stored jsonb := claim.response_body;
BEGIN
  -- Somebody may have edited the row, so each of its values can be anything.
  result.status := abs(claim.response_status::integer);
  IF coalesce(result.status, 0) NOT BETWEEN 200 AND 599 THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the stored response has no valid status',
      DETAIL = 'Somebody has changed response_status in the row of this key.',
      HINT = 'Correct the row in idempotency_keys. If you delete it, the request runs again.';
  ELSIF claim.response_status < 0 THEN
    -- Headers such as Retry-After describe only the first request, so they are not replayed.
    SELECT coalesce(jsonb_object_agg(name, value), '{}')
      || CASE WHEN is_replay THEN jsonb '{"Idempotent-Replay": "true"}' ELSE '{}' END
    INTO result.headers
    FROM jsonb_each(
      CASE jsonb_typeof(stored -> 'headers') WHEN 'object' THEN stored -> 'headers' END
    ) AS h (name, value)
    WHERE jsonb_typeof(value) = 'string'
    AND name !~ '^(Retry-After$|Correlation-Id$|Ratelimit|X-Ratelimit)';
    IF jsonb_typeof(stored -> 'base64') = 'string' AND stored ->> 'base64' <> '' THEN
      result.binary_body := decode(stored ->> 'base64', 'base64');
    ELSIF jsonb_typeof(stored -> 'body') = 'string' THEN
      result.body := nullif(stored ->> 'body', '');
    END IF;
  ELSIF claim.response_status < 300 AND stored = '{"one_time_secret": true}' THEN
    RETURN NULL;
  ELSE
    result.headers := @extschema@.idempotency_headers(
      result.status, stored, claim.resource_id, location, is_replay);
    result.body := stored;
  END IF;
  RETURN result;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_restore(
  @extschema@.idempotency_claim_result, text, boolean) IS
'Internal: a stored response as a replay or as first sent, or null for a one-time secret.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_first_response(
  claim @extschema@.idempotency_claim_result, location text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
DECLARE
  without_secret @extschema@.idempotency_http_response := (
    claim.response_status,
    @extschema@.idempotency_headers(
      claim.response_status::integer, NULL::jsonb, claim.resource_id, location, false),
    NULL,
    NULL);
BEGIN
  RETURN coalesce(@extschema@.idempotency_restore(claim, location, false), without_secret);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_first_response(
  @extschema@.idempotency_claim_result, text) IS
'Internal: a stored response as first sent, or only our headers for a one-time secret.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_response(
  claim @extschema@.idempotency_claim_result, location text, correlation_id text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN coalesce(
    CASE claim.outcome
      WHEN 'replay' THEN @extschema@.idempotency_restore(claim, location, true)
    END,
    @extschema@.idempotency_problem(CASE claim.outcome
      WHEN 'replay' THEN 'conflict'
      WHEN 'reuse' THEN 'idempotency_key_reuse'
      WHEN 'other_secret' THEN 'other_secret'
      WHEN 'too_old' THEN 'idempotency_key_expired'
      WHEN 'too_new' THEN 'clock_ahead'
      WHEN 'unknown_principal' THEN 'unknown_principal'
      ELSE 'request_in_progress'
    END, correlation_id));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_response(
  @extschema@.idempotency_claim_result, text, text) IS
'Internal: the response to a request whose key was not started.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unless_sealed(
  response @extschema@.idempotency_http_response, correlation_id text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
BEGIN
  IF @extschema@.idempotency_has_marker(response.binary_body) THEN
    RETURN @extschema@.idempotency_problem('other_secret', correlation_id);
  END IF;
  RETURN response;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unless_sealed(
  @extschema@.idempotency_http_response, text) IS
'Internal: replaces a sealed response with a refusal, for a caller that cannot unseal it.';
-- Recognizes what a library has sealed with a secret that the server never sees. docs/formats.md
-- has the format, and extension/keys/sealed.hpp has these two functions for C++.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_marker(bytes bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
RETURN (pg_catalog.substr(bytes, 1, 4) = pg_catalog.decode('ff494b53', 'hex')) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_has_marker(bytea) IS
'Internal: whether a body is sealed, or a fingerprint is keyed.';

-- A keyed fingerprint begins with a label: the marker, and four bytes that identify the secret.
-- Fingerprints with different labels always differ, so they cannot tell a retry from another
-- request. Whatever treats a changed request differently from a retry has to ask this first.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_comparable(one bytea, other bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN pg_catalog.substr(one, 1, 8) = pg_catalog.substr(other, 1, 8)
  OR NOT (@extschema@.idempotency_has_marker(one) OR @extschema@.idempotency_has_marker(other));

COMMENT ON FUNCTION @extschema@.idempotency_is_comparable(bytea, bytea) IS
'Internal: whether two fingerprints are keyed with the same secret, or are both plain.';
-- Compares fingerprints. That of a body with long numbers is the first half of the hash in which
-- they are rounded, a marker, and the end of a hash that has all their digits. Before format 6 such
-- a request stored the rounded hash, so we accept that hash too. A plain row also has the marker
-- for a wide number, where a library that seals sends the hash without it. docs/formats.md has the
-- format, and client/core/long_numbers.cpp has this function for C++.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_same_request(stored bytea, given bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
RETURN stored = given
  OR pg_catalog.substr(given, 17, 4) = pg_catalog.decode('ff494b4e', 'hex')
  AND pg_catalog.substr(stored, 17, 4) <> pg_catalog.decode('ff494b4e', 'hex')
  AND pg_catalog.substr(stored, 1, 16) = pg_catalog.substr(given, 1, 16)
  OR stored = pg_catalog.overlay(given, pg_catalog.decode('ff494b4e', 'hex'), 17);

COMMENT ON FUNCTION @extschema@.idempotency_is_same_request(bytea, bytea) IS
'Internal: whether a request with the second fingerprint is a retry of one with the first.';
-- Finds out whether a handler has written anything.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
  -- A write leaves a lock on its table until the commit or rollback, so we look for such locks.
  -- Every mode counts as a write except AccessShareLock (SELECT) and RowShareLock (SELECT FOR
  -- UPDATE).
  --
  -- A lock on the table of keys proves nothing, because our own claim has taken it.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation'
  AND mode NOT IN ('AccessShareLock', 'RowShareLock')
  AND coalesce(pg_partition_root(relation), relation) <> keys
  AND NOT EXISTS (
    SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't')
    -- OFFSET 0 makes the planner look up pg_class once for each lock, and not join all of it.
    OFFSET 0);
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- PostgreSQL releases the lock on a system catalog right after writing to it, so pg_locks misses
  -- such a write. We look at the statistics instead. Catalogs have OIDs below 16384.
  RETURN EXISTS (
    SELECT FROM pg_class
    WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_may_have_written(regclass) IS
'Internal: false if this transaction has surely kept no write outside of the table of keys, so '
'that its page need not be stored.';
-- Adds the principal of a request, which is the owner of its key.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  -- We insert only into a table named principals. If the foreign key refers to another table, such
  -- as the application's users, the application has to add the row.
  principals regclass := (
    SELECT confrelid
    FROM pg_constraint
    JOIN pg_class ON pg_class.oid = confrelid
    WHERE conrelid = to_regclass(home || '.idempotency_keys')
    AND contype = 'f'
    AND relname = 'principals'
    LIMIT 1);
BEGIN
  IF principals IS NULL THEN
    RETURN false;
  END IF;
  -- The INSERT has no ON CONFLICT, because Citus would then require the UPDATE privilege too.
  EXECUTE format('INSERT INTO %s (id) VALUES ($1)', principals) USING id;
  RETURN true;
EXCEPTION WHEN unique_violation THEN
  RETURN true; -- a concurrent request was faster
WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request' USING
    DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or decide whether %I may insert into %s.',
      CURRENT_USER, principals);
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_principal(uuid) IS
'Internal: inserts a principal with the privileges of its caller, or returns false if it cannot.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_own_principals()
RETURNS regclass
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  -- Returns the table principals, or null if the application has created it or added columns. In
  -- such a table a row may be a user's account, so we must not add rows with the owner's
  -- privileges.
  SELECT confrelid
  FROM CAST(to_regnamespace('@extschema@') AS text) AS home, to_regclass(home || '.principals') AS principals, pg_constraint
  WHERE conrelid = to_regclass(home || '.idempotency_keys') AND confrelid = principals
  -- Either of two signs shows that we have created principals: the COMMENT ON of migration 00001,
  -- or the constraint made_by_pg_idempotency, which idempotency_install adds.
  AND (
    EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = principals AND conname = 'made_by_pg_idempotency')
    OR obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
  AND NOT EXISTS (
    SELECT FROM pg_attribute
    WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_own_principals() IS
'Internal: the table of principals if pg_idempotency has created it, or else null.';

-- A role can have access to the keys and lack INSERT on our principals, after a grant by hand or
-- the restore of an older dump. The extension then adds the row as the owner of that table.
--
-- The body is standard SQL (RETURN) and not a string, so PostgreSQL resolves the functions in it
-- once, at creation. So its call of idempotency_own_principals still works after our schema is
-- renamed.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_adds_as_owner()
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
RETURN (
  false
  AND NOT pg_catalog.has_table_privilege(@extschema@.idempotency_own_principals(), 'INSERT')
  AND EXISTS (
    SELECT FROM pg_catalog.pg_class AS keys
    WHERE relnamespace = to_regnamespace('@extschema@') AND relname = 'idempotency_keys'
    AND pg_catalog.has_table_privilege(keys.oid, 'INSERT'))
) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_adds_as_owner() IS
'Internal: whether idempotency_open adds a principal with the privileges of the owner of that '
'table.';
-- Handles rows of idempotency_keys that are not simply the response to one request. Such a row has
-- a label before its action, because the table cannot get another column:
--
--   (header)     the client has chosen a key that could be that of a step
--   (draft)      a response that does not spend its key, such as that to a preview, an autosave or
--                a rejected form: the same request replays it, and a changed request runs
--   (no effect)  follows (draft) if we saw no effect of that request
--   (settled)    the response that an operator has given to a request whose outcome was unknown
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^([(](header|draft|no effect|settled)[)] )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- We are called for a step. A client can compute a step's key and send it as its own key, so the
  -- stored row may be a client's. Such a row has a label, such as "(header) ", before its action.
  -- We cannot tell by comparing actions, because a step of format 2 can have the same action as its
  -- request.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- We are called for a key from a header. The stored row is a step if its action extends the given
  -- action: "POST /orders charge" is the step "charge" of "POST /orders".
  IF action IS NOT NULL THEN
    RETURN starts_with(stored, action || ' ') IS TRUE;
  END IF;

  -- idempotency_find_request passes no action that we could compare with the stored action. A
  -- step's action is its request's action, a space and the step's name. So the stored row is a step
  -- if another row has the same fingerprint, and an action that begins the stored action. An action
  -- without a space, or with a label such as "(header) ", is never that of a step.
  IF stored ~ labels OR strpos(stored, ' ') = 0 THEN
    RETURN false;
  END IF;
  EXECUTE format($query$
    SELECT EXISTS (
      SELECT FROM %s
      WHERE principal_id = $1 AND request_sha256 = $2
      AND starts_with($3, regexp_replace(action, $4, '') || ' '))$query$, keys)
  INTO has_request
  USING principal, fingerprint, stored, labels;
  RETURN has_request;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_is_of_other_kind(regclass, uuid, uuid, text, boolean) IS
'Internal: whether a client''s key has hit the row of a step, or a step that of a client''s key, '
'which can happen because a client can compute the key of a step.';

-- Deletes the draft with this key so that a changed form can claim the key, and returns the deleted
-- row as JSON in draft, so that it can be restored. A draft without an effect is not returned,
-- because the next request is more likely to be repeated than the one that it has corrected. Nor is
-- one that has the same fingerprint, or that a concurrent request has deleted first. A draft under
-- another secret may be this very request, so it does not count as a draft.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_take_draft(
  keys regclass, principal uuid, id uuid, fingerprint bytea, OUT was_draft boolean, OUT draft text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_draft text := $sql$principal_id = $1 AND key = $2 AND starts_with(action, '(draft) ')$sql$;
  stored bytea;
  is_same_request boolean;
  taken record;
BEGIN
  EXECUTE format('SELECT request_sha256 FROM %s WHERE %s', keys, is_draft)
  INTO stored
  USING principal, id;
  was_draft := stored IS NOT NULL;
  IF was_draft THEN
    EXECUTE format(
      'SELECT %1$s.idempotency_is_comparable($1, $2), %1$s.idempotency_is_same_request($1, $2)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    INTO was_draft, is_same_request
    USING stored, fingerprint;
  END IF;
  IF NOT was_draft OR is_same_request THEN
    RETURN;
  END IF;

  EXECUTE format($query$
    DELETE FROM %s
    WHERE %s AND request_sha256 = $3
    RETURNING action, request_sha256, response_status, response_body, resource_id, created_at,
      expires_at$query$, keys, is_draft)
  INTO taken
  USING principal, id, stored;
  IF NOT starts_with(taken.action, '(draft) (no effect) ') THEN
    -- The body goes into the draft as a string. Otherwise a body that is the JSON value null and a
    -- missing body (SQL NULL) would look the same.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_take_draft(regclass, uuid, uuid, bytea) IS
'Internal: deletes a draft with this key and another fingerprint, and returns that draft.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_form(
  keys regclass, principal uuid, id uuid, status integer, by_script boolean, has_effect boolean,
  replaced_draft text)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The current request had no effect, so we bring back the draft that it replaced. For example,
  -- the first click of a double click stores a draft, and a validation request replaces that draft.
  -- The second click still has to get a replay of the first.
  IF replaced_draft IS NOT NULL AND NOT has_effect THEN
    EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys) USING principal, id;
    EXECUTE format($query$
      INSERT INTO %s (principal_id, key, action, request_sha256, state, response_status,
        response_body, resource_id, created_at, expires_at)
      SELECT $1, $2, action, request_sha256, 'completed', response_status,
        response_body::jsonb, resource_id, created_at, expires_at
      FROM json_to_record($3) AS draft (
        action text, request_sha256 bytea, response_status smallint, response_body text,
        resource_id uuid, created_at timestamptz, expires_at timestamptz)$query$, keys)
    USING principal, id, replaced_draft::json;
  -- Label the row as a draft, so that the form can use its key again. We do that if a script has
  -- sent the form, because the person still sees that form, or if the request had no effect.
  ELSIF status < 300 AND by_script OR NOT has_effect THEN
    EXECUTE format($query$
      UPDATE %s
      SET action = $3 || action
      WHERE principal_id = $1 AND key = $2$query$, keys)
    USING principal, id, CASE WHEN has_effect THEN '(draft) ' ELSE '(draft) (no effect) ' END;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_form(
  regclass, uuid, uuid, integer, boolean, boolean, text) IS
'Internal: makes the row of a successful form a draft, or brings back the draft that it replaced.';
-- Manages the keys of handlers that keep their own commits. docs/protocol.md has the rules.
--
-- Such a key is committed while it is in progress. The table cannot get another column, so the row
-- uses the columns that are empty until there is a response:
--
--   resource_id      the random id of the attempt that holds the key
--   response_status  STATUS_UNMARKED at first, and STATUS_MARKED once a write has committed
--   response_body    expires_at        when a stored response will expire, by its ttl
--                    keep_until        how long the row stays if it gets no response
--                    takeover_seconds  takeover_after of the session that claimed it, if recorded
--                    case_expires      present if unknown_outcome_ttl had a limit at the claim
--                    first_status      the status of an unstored response that ended the attempt
--
-- However short the ttl is, neither a retry nor the cleanup may treat a running attempt as expired.
-- So a new row expires at keep_until, which is no earlier than the time of the claim plus
-- takeover_after plus unknown_outcome_ttl. The last of these settings is at least a day, and counts
-- as a day here if it is never. The mark sets the column expires_at to infinity, unless the row has
-- case_expires. Whatever ends the attempt without an open case gives the row a finite expiry again.
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role. Their statements are planned anew in each call, which is too slow for the
-- usual request. So each installation has its own code to claim, to mark, and to store a response.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_meet_attempt(
  keys regclass, principal uuid, id uuid, fingerprint bytea, attempt uuid, takeover_seconds integer,
  OUT verdict text, OUT first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  holder record;
  state text;
  is_comparable boolean;
  is_same_request boolean;
  is_locked boolean;
BEGIN
  verdict := 'running';
  EXECUTE format($query$
    SELECT resource_id AS attempt, response_status, response_body, request_sha256, created_at
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND state = 'in_progress'
    AND response_status IN (100, 101)$query$, keys)
  INTO holder
  USING principal, id;
  IF holder.attempt IS NULL THEN
    RETURN; -- the attempt has ended just now, or the row is not that of an attempt
  END IF;
  first_status := holder.response_body ->> 'first_status';
  EXECUTE format($query$
    SELECT %1$s.idempotency_state_of_attempt($1, $2, $3, $4),
      %1$s.idempotency_is_comparable($5, $6), %1$s.idempotency_is_same_request($5, $6)$query$,
    (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
  INTO state, is_comparable, is_same_request
  USING holder.response_status::integer, holder.response_body, holder.created_at,
    clock_timestamp() - make_interval(secs => takeover_seconds),
    holder.request_sha256::bytea, fingerprint;

  IF holder.response_status = 101 THEN
    verdict := CASE
      WHEN state = 'running' THEN 'running'
      WHEN NOT is_comparable THEN 'other_secret'
      WHEN NOT is_same_request THEN 'reuse'
      WHEN state = 'finished' THEN 'response_not_kept'
      ELSE 'outcome_unknown'
    END;
    RETURN;
  END IF;

  -- The attempt has no mark. If its handler has responded (first_status is set), any request can
  -- take the key over. Otherwise the caller has to use own commits, and one of two things must
  -- hold: the attempt is older than takeover_after, or the caller is that same attempt, and repeats
  -- its claim because the reply was lost.
  IF first_status IS NULL AND attempt IS NULL OR state = 'running' AND attempt <> holder.attempt
  THEN
    RETURN;
  END IF;

  -- If the row is locked, a mark is about to commit, or another retry is taking the key over. We
  -- then skip the row, and the verdict stays running.
  EXECUTE format($query$
    SELECT true
    FROM %s
    WHERE principal_id = $1 AND key = $2 AND resource_id = $3
    AND state = 'in_progress' AND response_status = 100
    FOR UPDATE SKIP LOCKED$query$, keys)
  INTO is_locked
  USING principal, id, holder.attempt;
  IF is_locked THEN
    EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys) USING principal, id;
    verdict := 'free';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_meet_attempt(
  regclass, uuid, uuid, bytea, uuid, integer) IS
'Internal: says whether the attempt of a key in progress is running or has ended, and frees the '
'key if that attempt has committed nothing and a retry can take over.';

-- Decides whether a retry waits for a running attempt. It waits only while the attempt is younger
-- than the wait limit, because an older attempt may have died with its process, and in most HTTP
-- servers a waiting retry holds a thread.
--
-- running_ms is the attempt's age, or null if it is beyond that limit. In that case retry_after
-- tells the client to come back after half of the attempt's age, but within a minute, and no later
-- than the moment at which a retry may take the key over.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_pace_retry(
  began timestamptz, wait_timeout interval, takeover_seconds integer,
  OUT running_ms bigint, OUT retry_after integer)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  wait_limit interval :=
    coalesce(nullif(current_setting('lock_timeout')::interval, '0'), wait_timeout);
  seconds numeric := greatest(extract(epoch FROM clock_timestamp()) - extract(epoch FROM began), 0);
BEGIN
  IF seconds < extract(epoch FROM wait_limit) THEN
    running_ms := floor(1000 * seconds);
    retry_after := 1;
  ELSE
    retry_after := greatest(1, least(floor(seconds / 2), 60, ceil(takeover_seconds - seconds)));
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_pace_retry(timestamptz, interval, integer) IS
'Internal: says whether a retry may wait for a running attempt, and when its client should come '
'back.';

-- Clients usually time out after 10 or 30 seconds, so their retry meets an attempt that is older
-- than the wait limit, and often still alive. For a minute we therefore add the attempt's age to
-- the 409, which allows the library to wait if it can spare a thread. The reply still tells the
-- library to send the 409, and not to wait, because a library that does not limit its waiting
-- retries would let them occupy all of its threads.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_age_of_slow_attempt(began timestamptz)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  seconds numeric := extract(epoch FROM clock_timestamp()) - extract(epoch FROM began);
BEGIN
  RETURN CASE WHEN seconds BETWEEN 0 AND 60 THEN floor(1000 * seconds) END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_age_of_slow_attempt(timestamptz) IS
'Internal: the age of an attempt in milliseconds, or null if no retry should wait for it any more.';
-- Handles an attempt whose mark was lost. A crash can lose an asynchronous commit, and a failover
-- can lose any commit that the standby had not received. If a library has seen the mark of its
-- attempt commit, and the key has no mark, the handler's write is gone too.
-- sql/requests/own_commits.sql describes the row of an attempt.

-- Makes the key of such an attempt an unknown outcome, as after a 500. Returns false if a retry has
-- written under this key meanwhile.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_insert_unknown(keys regclass, claim jsonb)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  -- An operator may have released this attempt while it was still running, and names a case by its
  -- created_at. The new case gets another one, so that a repeated release leaves it alone.
  claimed_at timestamptz := (claim ->> 'created_at')::timestamptz + interval '1 microsecond';
  ttl interval;
  case_ttl interval;
  expiry timestamptz;
  keep_until timestamptz;
  body jsonb;
  is_ours boolean;
BEGIN
  EXECUTE format($query$
    SELECT coalesce($1, %1$s.idempotency_setting('key_ttl'::text)),
      nullif(%1$s.idempotency_setting('unknown_outcome_ttl'::text), 'never')$query$, home)
  INTO ttl, case_ttl
  USING claim ->> 'ttl';
  expiry := (claimed_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
  keep_until := greatest(expiry, claimed_at + make_interval(
    secs => (claim ->> 'takeover_seconds')::integer
      + extract(epoch FROM coalesce(case_ttl, '1 day'))));
  body := jsonb_strip_nulls(jsonb_build_object('first_status', 500, 'keep_until', keep_until,
    'expires_at', expiry, 'case_expires', case_ttl > '0'));

  -- Store the key as an unknown outcome, which is a marked row. The row gets a new
  -- attempt id, or a repeated idempotency_close would think that this attempt still had its mark.
  --
  -- We also overwrite an unmarked row, even if a retry has claimed it meanwhile. That retry then
  -- fails at its mark, before its write commits.
  EXECUTE format($query$
    INSERT INTO %s AS k (principal_id, key, action, request_sha256, response_status, response_body,
      resource_id, created_at, expires_at)
    VALUES ($1, $2, $3, $4, 101, $5, $6, $7, $8)
    ON CONFLICT (principal_id, key) DO UPDATE
    SET response_status = 101, response_body = $5, resource_id = $6, created_at = $7,
      expires_at = $8
    WHERE k.state = 'in_progress' AND k.response_status = 100$query$, keys)
  USING principal, id, claim ->> 'action', decode(claim ->> 'fingerprint', 'hex'),
    body, gen_random_uuid(), claimed_at,
    CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
  EXECUTE format('SELECT created_at = $3 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO is_ours
  USING principal, id, claimed_at;
  RETURN is_ours IS TRUE;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_insert_unknown(regclass, jsonb) IS
'Internal: stores an unknown outcome for an attempt whose committed mark is gone.';
-- Decides whether all writes of a transaction went to the tables in the setting bookkeeping_tables.
-- Such a transaction counts as a read, so idempotency_mark does not mark its key. The extension and
-- the SQL-only installation share this file.
--
-- A write keeps its lock on the table until the commit, or until its savepoint is rolled back, even
-- if a trigger, a rule or a foreign key has made the write. So the locks name each table that was
-- written. They can name more tables, as after an UPDATE of no rows, which at worst causes a
-- needless mark.

-- path is the caller's search path, so that a table's name means what it means to the application.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_wrote_only(
  tables text, path name[] DEFAULT pg_catalog.current_schemas(false))
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  first_user_object CONSTANT oid := 16384;
  listed oid[];
  has_only_listed_locks boolean;
BEGIN
  IF to_regclass('pg_catalog.pg_dist_object') IS NOT NULL THEN
    RETURN false; -- a write on a Citus worker takes its locks on that worker
  END IF;

  -- We look up the listed tables in the catalogs by hand, because to_regclass would raise an error
  -- for a schema that the role of the handler cannot use.
  listed := ARRAY(
    SELECT (
      SELECT c.oid
      FROM unnest(CASE cardinality(parts) WHEN 1 THEN path ELSE parts[1:1] END)
        WITH ORDINALITY AS candidate (schema, place)
      JOIN pg_namespace AS n ON n.nspname = candidate.schema
      JOIN pg_class AS c ON c.relnamespace = n.oid AND c.relname = parts[cardinality(parts)]
      ORDER BY candidate.place
      LIMIT 1)
    FROM string_to_table(tables, ',') AS entry, CAST(parse_ident(entry) AS name[]) AS parts);

  -- Locks on indexes, TOAST tables, sequences and views are ignored, because a write that stores a
  -- row also locks the table itself.
  SELECT bool_and(
    l.mode = 'RowExclusiveLock'
    AND listed && (l.relation || ARRAY(SELECT pg_partition_ancestors(l.relation)::oid)))
  INTO has_only_listed_locks
  FROM pg_locks AS l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation'
  AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')
  AND (l.mode = 'RowExclusiveLock' AND (
    SELECT relkind IN ('i', 'I', 't', 'S', 'v') FROM pg_class WHERE oid = l.relation)) IS NOT TRUE;
  IF has_only_listed_locks IS NOT TRUE THEN
    RETURN false;
  END IF;

  -- The transaction may also have written to a system catalog, as GRANT does. Such a write keeps no
  -- lock, so we look for it in the row counters, pg_stat_get_xact_tuples_*. They can include the
  -- session's transactions of the last seconds, which at worst causes a needless mark.
  RETURN current_setting('track_counts')::boolean AND NOT EXISTS (
    SELECT FROM pg_class
    WHERE oid < first_user_object AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_wrote_only(text, name[]) IS
'Internal: whether this transaction has written to some of these tables, and to nothing else.';
-- Stores and replays the cookies that a route names in replay_cookies. The cookies are kept in the
-- member "cookies" of the stored response, and not among its headers, so only a library that passes
-- replay_cookies gets them.
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_store_cookies(
  keys regclass, principal uuid, id uuid, headers json, response jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  of_key text := 'principal_id = $1 AND key = $2';
  status smallint;
  body jsonb;
BEGIN
  IF response #> '{cookies,0}' IS NULL OR response @> '{"secret": true}' THEN
    RETURN;
  END IF;
  -- The row is read and updated in two statements, because Citus refuses the JSON functions below
  -- within an UPDATE.
  EXECUTE format('SELECT response_status, response_body FROM %s WHERE %s', keys, of_key)
  INTO status, body
  USING principal, id;
  IF status > 0 THEN
    -- A positive status means that response_body is only the JSON body, which has no place for
    -- cookies. So convert the row to the form with a negative status, which has headers and body.
    body := jsonb_strip_nulls(jsonb_build_object('headers', headers, 'body', body::text));
  END IF;
  EXECUTE format('UPDATE %s SET response_status = $3, response_body = $4 WHERE %s', keys, of_key)
  USING principal, id, -abs(status), jsonb_build_object('cookies', response -> 'cookies') || body;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store_cookies(regclass, uuid, uuid, json, jsonb) IS
'Internal: adds the named cookies to the response that idempotency_close has just stored.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_with_cookies(
  headers json, response_status integer, response_body jsonb)
RETURNS json
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN response_status < 0 AND jsonb_typeof(response_body -> 'cookies') = 'array'
    THEN (headers::jsonb || jsonb_build_object('Set-Cookie', response_body -> 'cookies'))::json
    ELSE headers
  END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_with_cookies(json, integer, jsonb) IS
'Internal: the headers of a replay, with the cookies of its stored response.';
-- Checks deferred constraints at the point where a handler would have committed. Releasing a
-- savepoint does not check them, and SET CONSTRAINTS ALL cannot be taken back, so we check the
-- constraints of the written tables by name. Both installations have these functions.
--
-- idempotency_check_deferred is the entry point, and idempotency_check_by_name is the check by
-- name. The extension has two shortcuts (see extension/deferred.cpp). If no constraint is
-- deferrable, it checks nothing. If all deferrable constraints are INITIALLY DEFERRED, it sets ALL
-- to IMMEDIATE and back to DEFERRED, which restores their modes and is nearly free.

-- This procedure has no SET clause, because the application's triggers need the handler's settings.
-- It calls no other function of pg_idempotency, because a role without privileges on our schema
-- runs the procedure's source in a DO block (see idempotency_check_statement).
CREATE OR REPLACE PROCEDURE @extschema@.idempotency_check_by_name(every boolean)
LANGUAGE plpgsql
AS $$
DECLARE
  handler_path pg_catalog.text := pg_catalog.current_setting('search_path');
  handler_scans pg_catalog.text := pg_catalog.current_setting('enable_seqscan');
  handler_plans pg_catalog.text := pg_catalog.current_setting('plan_cache_mode');
  has_counters boolean;
  tables pg_catalog.oid[];
  due pg_catalog.oid[];
  checked pg_catalog.oid[] := '{}';
  names record;
  defer_again pg_catalog.text;
BEGIN
  LOOP
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    has_counters := current_setting('track_counts')::boolean;

    -- The written tables can be found through pg_trigger or through pg_locks, so we read whichever
    -- is cheaper. pg_trigger grows with the schema. pg_locks grows with the number of other
    -- transactions, and reading it makes them wait.
    IF every THEN
      tables := ARRAY(SELECT DISTINCT tgrelid FROM pg_trigger WHERE tgdeferrable);
    ELSIF has_counters AND pg_relation_size('pg_trigger')
      <= 32768 + 16384 * (SELECT count(*) FROM pg_snapshot_xip(pg_current_snapshot()))
    THEN
      tables := ARRAY(
        SELECT DISTINCT tgrelid
        FROM pg_trigger
        WHERE tgdeferrable
        AND tgname <> 'idempotency_check_completed'
        AND pg_stat_get_xact_tuples_inserted(tgrelid) + pg_stat_get_xact_tuples_updated(tgrelid)
          + pg_stat_get_xact_tuples_deleted(tgrelid) > 0);
    ELSE
      tables := ARRAY(
        SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock');
    END IF;
    EXIT WHEN cardinality(tables) = 0;

    -- Force the next two queries to use indexes. Their plans are kept for the session, and a
    -- sequential scan that suits small catalogs would become slow when the catalogs grow.
    PERFORM set_config('enable_seqscan', 'off', true),
      set_config('plan_cache_mode', 'force_generic_plan', true);
    -- An INSERT cannot break a foreign key that refers to its table, so triggers that do not fire
    -- on INSERT count only after an UPDATE or DELETE. In tgtype, 4 is the bit of INSERT.
    due := ARRAY(
      SELECT tgconstraint
      FROM unnest(tables) AS written (oid),
        LATERAL (SELECT * FROM pg_trigger WHERE tgrelid = written.oid OFFSET 0) AS triggers
      WHERE tgdeferrable
      AND tgname <> 'idempotency_check_completed'
      AND tgconstraint <> ALL (checked)
      AND (every OR NOT has_counters OR tgtype::integer & 4 <> 0
        OR pg_stat_get_xact_tuples_updated(tgrelid) > 0
        OR pg_stat_get_xact_tuples_deleted(tgrelid) > 0));
    EXIT WHEN cardinality(due) = 0;
    checked := checked || due;

    -- A partition's constraint has a parent constraint on the partitioned table. We follow the
    -- parents to the top, because only the topmost constraint covers a row that moves to another
    -- partition. In SET CONSTRAINTS, a name stands for all constraints of that name in its schema,
    -- and for their children on partitions.
    WITH RECURSIVE upwards AS (
      SELECT c.*
      FROM unnest(due) AS own (oid), LATERAL (
        SELECT conname, connamespace, conparentid, contype
        FROM pg_constraint WHERE oid = own.oid OFFSET 0) AS c
      UNION
      SELECT c.*
      FROM upwards, LATERAL (
        SELECT conname, connamespace, conparentid, contype
        FROM pg_constraint WHERE oid = upwards.conparentid OFFSET 0) AS c
    )
    SELECT
      string_agg(name, ',') FILTER (WHERE all_deferred OR NOT any_deferred) AS alike,
      string_agg(name, ',') FILTER (WHERE any_deferred AND NOT all_deferred) AS unlike,
      string_agg(name, ',') FILTER (WHERE all_deferred) AS deferred,
      bool_or(contype = 't') AS may_write
    INTO names
    FROM upwards AS top,
      format('%s.%I', connamespace::regnamespace, conname) AS name,
      LATERAL (
        SELECT bool_and(condeferred) AS all_deferred, bool_or(condeferred) AS any_deferred
        FROM pg_constraint AS namesake
        WHERE namesake.conname = top.conname AND namesake.connamespace = top.connamespace) AS modes
    WHERE conparentid = 0::oid
    AND has_schema_privilege(connamespace, 'USAGE')
    AND NOT pg_is_other_temp_schema(connamespace);
    defer_again := concat(defer_again, 'SET CONSTRAINTS ' || names.deferred || ' DEFERRED;');

    PERFORM set_config('search_path', handler_path, true),
      set_config('enable_seqscan', handler_scans, true),
      set_config('plan_cache_mode', handler_plans, true);
    IF names.alike IS NOT NULL THEN
      EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', names.alike);
    END IF;
    -- Several constraints can share a name while only some of them are deferred. SET CONSTRAINTS
    -- cannot restore such a mix, so we check them in a subtransaction and roll it back. PostgreSQL
    -- then checks these constraints again, at the latest at the real commit.
    IF names.unlike IS NOT NULL THEN
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', names.unlike);
        RAISE SQLSTATE 'IKEND';
      EXCEPTION WHEN SQLSTATE 'IKEND' THEN
        NULL;
      END;
    END IF;
    -- If we have just fired a constraint trigger of the application, it may have written to more
    -- tables. The loop then runs again, to check the constraints of those tables.
    EXIT WHEN names.may_write IS NOT TRUE;
  END LOOP;

  IF defer_again IS NOT NULL THEN
    EXECUTE defer_again;
  END IF;
  PERFORM pg_catalog.set_config('search_path', handler_path, true),
    pg_catalog.set_config('enable_seqscan', handler_scans, true),
    pg_catalog.set_config('plan_cache_mode', handler_plans, true);
END
$$;

COMMENT ON PROCEDURE @extschema@.idempotency_check_by_name(boolean) IS
'Internal: sets the constraints of the written tables to IMMEDIATE, and back.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_statement(every boolean DEFAULT false)
RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  entry oid := format('%s.idempotency_check_deferred(boolean)', home)::regprocedure;
  by_name oid := format('%s.idempotency_check_by_name(boolean)', home)::regprocedure;
  command text := format('CALL %s.idempotency_check_deferred(%s)', home, every::text);
BEGIN
  IF has_schema_privilege('public', home::oid, 'USAGE')
    AND has_function_privilege('public', entry, 'EXECUTE')
    AND has_function_privilege('public', by_name, 'EXECUTE')
  THEN
    RETURN command;
  END IF;
  -- The handler can switch to a role that may not call idempotency_check_by_name. Every role may
  -- read the source of that procedure, so such a role runs the source in a DO block.
  RETURN 'DO ' || quote_literal(format($block$
    BEGIN
      IF pg_catalog.has_schema_privilege(%1$L::pg_catalog.oid, 'USAGE')
        AND pg_catalog.has_function_privilege(%2$L::pg_catalog.oid, 'EXECUTE')
        AND pg_catalog.has_function_privilege(%3$L::pg_catalog.oid, 'EXECUTE')
      THEN
        %4$s;
      ELSE
        EXECUTE (
          SELECT pg_catalog.format('DO %%L', pg_catalog.concat(%5$L, prosrc, '; END'))
          FROM pg_catalog.pg_proc
          WHERE proname OPERATOR(pg_catalog.=) 'idempotency_check_by_name'
          AND pronamespace OPERATOR(pg_catalog.=) %6$L::pg_catalog.regnamespace::pg_catalog.oid
          AND proargtypes OPERATOR(pg_catalog.=) '16');
      END IF;
    END$block$,
    home::oid, entry, by_name, command,
    format('DECLARE every boolean := %s; BEGIN', every::text), home));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_statement(boolean) IS
'Returns a statement that does the work of `idempotency_check_deferred`, and that every role may '
'run. A library fetches the statement once, and sends it where a handler would have committed. '
'Example: SELECT idempotency_check_statement();';
-- A handler can delete the principal of its own request, as "delete my account" does if principals
-- is the application's table. The foreign key then deletes the running key too, so nothing is left
-- to stop a retry. Both installations call these functions when the row of a key is missing.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_principal_is_deleted(keys regclass, principal uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The caller may not be allowed to read principals. So we insert a key on trial, and see whether
  -- the foreign key refuses it.
  EXECUTE format($query$
    INSERT INTO %s (principal_id, key, action, request_sha256, expires_at)
    VALUES ($1, $2, '', '', '-infinity')$query$, keys)
  USING principal, gen_random_uuid();
  RAISE SQLSTATE 'IK000'; -- rolls the INSERT back
EXCEPTION
  WHEN foreign_key_violation THEN RETURN true;
  WHEN OTHERS THEN RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_principal_is_deleted(regclass, uuid) IS
'Internal: whether the table of keys would refuse a key of this principal.';

-- Raises an error if a retry could run the handler again after the handler has deleted its own
-- principal. claim is the result of idempotency_open. It is null if we are called from a function
-- that has no such argument, such as idempotency_complete.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_no_retry(
  home regnamespace, principal uuid, claim jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- We call idempotency_add_principal only to see whether it works, and roll the call back. So hide
-- the warning that it gives if it fails.
SET client_min_messages = error
AS $$
DECLARE
  message constant text := 'the request has deleted its own principal';
  retry_can_add boolean;
BEGIN
  IF claim IS NULL OR claim ? 'step_key' THEN
    RAISE SQLSTATE 'IK003' USING
      MESSAGE = message,
      DETAIL = 'The idempotency key was deleted with the principal, '
        'so its result cannot be stored.',
      HINT = 'Delete the principal after the key is completed, and never in a step.';
  ELSIF claim -> 'create_principal' = 'false' THEN
    RETURN;
  END IF;

  BEGIN
    EXECUTE format(
      'SELECT %1$s.idempotency_adds_as_owner() OR %1$s.idempotency_add_principal($1)', home)
    INTO retry_can_add
    USING principal;
    RAISE SQLSTATE 'IK000'; -- rolls back the principal that was added on trial
  EXCEPTION WHEN SQLSTATE 'IK000' THEN
    NULL;
  END;
  IF retry_can_add THEN
    RAISE SQLSTATE 'IK003' USING
      MESSAGE = message,
      DETAIL = 'The idempotency key was deleted with the principal. '
        'A retry would add the principal again, and run the handler a second time.',
      HINT = 'Switch create_principal off for this route, or delete the principal in a hook.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require_no_retry(regnamespace, uuid, jsonb) IS
'Internal: raises IK003 for a request that has deleted its principal, unless its retry is sure to '
'get a 401.';
-- Lets a client follow a 307 or 308 with its key. With own commits, a redirect after a mark is
-- stored, so that its write is not repeated. The request to the new address has the same key and
-- another fingerprint, which would be a reuse. So it is stored under a key of its own.

-- Returns the key after (1) or before (-1) this one in a chain of redirects. We add a constant to
-- the last 12 digits, so the key keeps the time that partitions and the check for late retries
-- read. The constant is large, so that a client who counts its keys does not reach the result.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_key_in_chain(id uuid, direction integer)
RETURNS uuid
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT (left(id::text, 24) || right(encode(int8send(digits + direction * step), 'hex'), 12))::uuid
  FROM (SELECT ('x' || right(id::text, 12))::bit(48)::bigint, x'9e3779b97f4b'::bigint)
    AS numbers (digits, step)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_key_in_chain(uuid, integer) IS
'Internal: the key after or before this one, in a chain of redirects.';

-- Returns the key for a request that has met a row with another fingerprint, or null if that row is
-- not a redirect that the request can have followed.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_follow_redirects(
  keys regclass, principal uuid, id uuid, action text, fingerprint bytea)
RETURNS uuid
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most_redirects constant integer := 20; -- as many as a browser follows
  labels constant text := '^([(]header[)] )';
  reached uuid := id;
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  redirect record;
  is_comparable boolean;
BEGIN
  action := regexp_replace(action, labels, '');
  FOR hop IN 1..most_redirects LOOP
    EXECUTE format($query$
      SELECT regexp_replace(action, $4, '') AS action, request_sha256::bytea AS fingerprint,
        substring(response_body #>> '{headers,Location}' FROM '^(?:[a-z]+://[^/?]*)?([^?]*)[?]')
          AS path_before_query
      FROM %s
      WHERE principal_id = $1 AND key = $2
      AND NOT %s.idempotency_is_same_request(request_sha256::bytea, $3)
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = 101
          AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys, home)
    INTO redirect
    USING principal, reached, fingerprint, labels;
    EXIT WHEN redirect.action IS NULL;
    -- Under another secret, the request may be a retry of the one that got the redirect.
    EXECUTE format('SELECT %s.idempotency_is_comparable($1, $2)', home)
    INTO is_comparable
    USING redirect.fingerprint, fingerprint;
    EXIT WHEN NOT is_comparable;
    -- A changed request to the old route is a reuse, and would repeat the redirect's write. We know
    -- a route only by its action, so the same action passes only if the redirect changed the query.
    EXIT WHEN redirect.action = action
      AND (redirect.path_before_query IN ('', split_part(action, ' ', 2))) IS NOT TRUE;
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, 1)', home) INTO reached USING reached;
  END LOOP;
  RETURN nullif(reached, id);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_follow_redirects(regclass, uuid, uuid, text, bytea) IS
'Internal: the key of a request that has followed a stored 307 or 308, or null.';

-- A retry finds its row only through the redirects before it, so they must not expire earlier.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_keep_redirects(keys regclass, principal uuid, id uuid)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  expiry timestamptz;
  kept bigint;
BEGIN
  -- A redirect never takes over an infinite expiry, because nothing would shorten it again.
  EXECUTE format($query$
    SELECT coalesce(nullif(expires_at, 'infinity'), (response_body ->> 'keep_until')::timestamptz)
    FROM %s
    WHERE principal_id = $1 AND key = $2$query$, keys)
  INTO expiry
  USING principal, id;
  LOOP
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, -1)', home) INTO id USING id;
    EXECUTE format($query$
      UPDATE %s
      SET expires_at = greatest(expires_at, $3)
      WHERE principal_id = $1 AND key = $2
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = 101
          AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys)
    USING principal, id, expiry;
    GET DIAGNOSTICS kept = ROW_COUNT;
    EXIT WHEN kept = 0;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_redirects(regclass, uuid, uuid) IS
'Internal: keeps the redirects that lead to a key for as long as that key.';
-- Finds the finished steps of a request that an attempt has not reached. A refusal of such an
-- attempt says nothing about those steps, which may have charged a card, so it is not stored.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_missed_step(keys regclass, claim jsonb, response jsonb)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  reached text[] := ARRAY(SELECT jsonb_array_elements_text(response -> 'steps'));
  keys_of_steps text := format($query$
    SELECT ARRAY(
      SELECT %s.idempotency_key(VARIADIC ARRAY[$1::text, sent::text, 'step ' || name])
      FROM unnest($2) AS sent, unnest($3) AS name)$query$, home);
  sent_keys uuid[];
  reached_keys uuid[];
  other_keys uuid[];
  fingerprint bytea;
  first_expiry timestamptz;
  actions text[];
  has_missed boolean;
BEGIN
  IF reached = '{}' THEN
    RETURN true;
  END IF;

  -- A step's key is derived from the key that the client has sent, up to 20 redirects earlier.
  -- A step has the fingerprint of its request, whose second half can differ between formats.
  EXECUTE format(
    'SELECT array_agg(%s.idempotency_key_in_chain($1, -n)) FROM generate_series(0, 20) AS n', home)
  INTO sent_keys
  USING id;
  EXECUTE format($query$
    SELECT array_agg(key), (array_agg(substr(request_sha256::bytea, 1, 16) ORDER BY key <> $3))[1]
    FROM %s
    WHERE principal_id = $1 AND key = ANY ($2)$query$, keys)
  INTO sent_keys, fingerprint
  USING principal, sent_keys, id;
  EXECUTE keys_of_steps INTO reached_keys USING principal, sent_keys, reached;

  -- Nothing leads from a request's row to its steps, so we search the keys of the principal. All
  -- guests share one, so that is too slow for each declined card. If this attempt has begun the
  -- request, only a concurrent retry can have added steps, and we look for those that have followed
  -- our first step. The index on expires_at then spares us the principal's older keys.
  IF NOT response @> '{"resumed": true}' THEN
    EXECUTE format($query$
      SELECT (array_agg(expires_at ORDER BY expires_at))[1] -- min() could read that whole index
      FROM %s
      WHERE principal_id = $1 AND key = ANY ($2)$query$, keys)
    INTO first_expiry
    USING principal, reached_keys;
  END IF;
  EXECUTE format($query$
    SELECT array_agg(DISTINCT action)
    FROM %s
    WHERE principal_id = $1 AND expires_at >= $2 AND substr(request_sha256::bytea, 1, 16) = $3
    $query$, keys)
  INTO actions
  USING principal, coalesce(first_expiry, (claim ->> 'created_at')::timestamptz), fingerprint;

  -- A step's action ends with a space and the step's name. The route may have been renamed since,
  -- and equal requests share their fingerprint, so only the key tells whether a step is ours.
  EXECUTE keys_of_steps INTO other_keys USING principal, sent_keys, ARRAY(
    SELECT substr(action, space + 1)
    FROM unnest(actions) AS action, generate_series(1, length(action)) AS space
    WHERE substr(action, space, 1) = ' '
    EXCEPT
    SELECT unnest(reached));

  -- No retry reaches a step inside of a finished step, whose key it has as its resource_id.
  EXECUTE format($query$
    WITH finished AS MATERIALIZED (
      SELECT key, resource_id
      FROM %s
      WHERE principal_id = $1 AND key = ANY ($2 || $3) AND timestamptz_gt(expires_at, $4))
    SELECT EXISTS (
      SELECT FROM finished AS step
      WHERE key <> ALL ($2)
      AND NOT EXISTS (SELECT FROM finished WHERE key = step.resource_id AND key <> step.key))
    $query$, keys)
  INTO has_missed
  USING principal, reached_keys, other_keys, (claim ->> 'created_at')::timestamptz;
  RETURN has_missed;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_missed_step(regclass, jsonb, jsonb) IS
'Internal: whether a request has a finished step that is not in the member steps of its response.';
-- Ends an attempt with own commits. This decides whether a write can be repeated, so it is done in
-- three parts: idempotency_find_key reads, idempotency_decide_end decides without touching a table,
-- and idempotency_apply_end writes. tests/regress/expected/end_decision.out has the decision as a
-- table, and sql/requests/own_commits.sql describes the row of an attempt.

-- Says what has become of a key that no longer belongs to its attempt:
--
--   stored             an earlier close of this attempt has stored its response
--   settled            an operator has stored a response
--   gone               it was released, taken over by a retry, or lost in a crash
--   principal_deleted  its principal is missing, although the claim is still committed
--   principal_lost     its principal is missing, and a failover has lost the claim too
CREATE OR REPLACE FUNCTION @extschema@.idempotency_find_key(keys regclass, claim jsonb)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  principal uuid := claim ->> 'principal_id';
  claimed_by xid8 := claim ->> 'xid';
  key_state text;
  has_no_principal boolean;
BEGIN
  EXECUTE format($query$
    SELECT CASE
      WHEN starts_with(action, '(settled) ') THEN 'settled'
      WHEN state = 'completed' THEN 'stored'
      ELSE 'gone'
    END
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND created_at IN ($3, $3 + interval '1 microsecond') -- see sql/requests/lost_mark.sql
    $query$, keys)
  INTO key_state
  USING principal, (claim ->> 'key')::uuid, (claim ->> 'created_at')::timestamptz;
  IF key_state IS NOT NULL THEN
    RETURN key_state;
  END IF;

  EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)',
    (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
  INTO has_no_principal
  USING keys, principal;
  RETURN CASE
    WHEN NOT has_no_principal THEN 'gone'
    WHEN claimed_by >= pg_snapshot_xmax(pg_current_snapshot()) THEN 'principal_lost'
    WHEN pg_xact_status(claimed_by) = 'committed' THEN 'principal_deleted'
    ELSE 'principal_lost'
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_find_key(regclass, jsonb) IS
'Internal: what has become of a key that no longer belongs to its attempt.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_temporary_error(response jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN response
  @? '$.sqlstates[*] ? (@ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")';

COMMENT ON FUNCTION @extschema@.idempotency_has_temporary_error(jsonb) IS
'Internal: whether a handler has met an error of the database that a retry may not meet.';

-- key_state is marked or unmarked if the attempt still holds its key, and otherwise a result of
-- idempotency_find_key. kind classifies the response, which matters if the handler had no effect:
--
--   success         a 2xx other than an HTML page, which is stored
--   page            an HTML page with a 2xx, or a redirect, which is not stored. Its handler may
--                   have rejected a form, or set a cookie that a replay would lack
--   final_error     an error that is stored. With the key of a form, only if it is declared final
--   other           any other error, which is not stored
--
-- change says what happens to the key's row:
--
--   none            nothing, or the caller stores the response
--   delete          the key is free, so the retry runs
--   restore_draft   the key is free, and gets back the draft that this attempt has replaced
--   keep_unmarked   the retry runs, unless a late write of the handler marks the key first
--   keep_finished   retries get response_not_kept
--   keep_unknown    retries get outcome_unknown
--   insert_unknown  retries get outcome_unknown, although the row or its mark was lost
--
-- reply says what idempotency_close does:
--
--   store           store the handler's response, and send it
--   stored_before   send the response that an earlier close has stored
--   send            send the handler's response
--   watch           send the handler's response, and keep watching for a late write
--   replaced        send request_in_progress in its place, so that the client retries
--   unknown         send outcome_unknown in its place
--
-- warning is lost_mark if the handler has committed a write whose mark is gone, and settled_early
-- if an operator has taken the handler for dead.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_decide_end(
  key_state text, claim jsonb, response jsonb, kind text, can_be_stored boolean,
  OUT change text, OUT reply text, OUT warning text)
LANGUAGE plpgsql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer := response ->> 'status';
  -- A timeout can respond with 408 while the handler is still running, so that is a failure too.
  has_failed boolean := status >= 500 OR status = 408;
  asks_for_retry boolean := status IN (401, 428, 429)
    OR status >= 400 AND response @> '{"temporary": true}';
  has_other_effect boolean := response @> '{"has_effect": true}' OR claim ? 'has_steps';
  holds_key boolean := key_state IN ('marked', 'unmarked');
  mark_was_refused boolean := response @> '{"sqlstates": ["IK008"]}';
  free_key text := CASE WHEN claim ? 'replaced_draft' THEN 'restore_draft' ELSE 'delete' END;
  is_single_commit boolean;
BEGIN
  change := 'none';

  IF key_state = 'stored' THEN
    reply := 'stored_before';

  ELSIF key_state = 'settled' THEN
    reply := 'replaced'; -- the client's retry gets the operator's response
    warning := 'settled_early';

  ELSIF asks_for_retry THEN
    reply := 'send';
    IF holds_key THEN
      change := CASE WHEN key_state = 'marked' OR has_other_effect THEN 'delete' ELSE free_key END;
    END IF;

  -- The library has seen a mark commit, which is gone. So its write may be gone too, and the
  -- attempt must not succeed. The retry can run only if that commit was all that the handler did.
  ELSIF key_state <> 'marked' AND response @> '{"marked": true}' THEN
    is_single_commit := response @> '{"single_commit": true}' AND NOT has_other_effect;
    warning := 'lost_mark';
    IF key_state = 'principal_deleted' AND NOT is_single_commit THEN
      reply := 'send';
      warning := NULL; -- a later commit of the handler has deleted its own user
    ELSIF key_state IN ('principal_deleted', 'principal_lost') THEN
      reply := 'unknown'; -- the foreign key allows no row
    ELSIF is_single_commit THEN
      reply := 'replaced';
      change := CASE WHEN holds_key THEN free_key ELSE 'none' END;
    ELSE
      reply := 'unknown';
      change := 'insert_unknown';
    END IF;

  -- Usually a retry has taken the key over. But the handler may also have deleted its own user.
  ELSIF NOT holds_key THEN
    reply := CASE
      WHEN key_state <> 'gone' AND NOT mark_was_refused THEN 'send'
      WHEN status < 400 THEN 'replaced'
      ELSE 'watch'
    END;

  -- The handler has had an effect, so it must not run again.
  ELSIF key_state = 'marked' OR has_other_effect THEN
    IF can_be_stored AND NOT has_failed THEN
      reply := 'store';
    ELSE
      reply := 'send';
      change := CASE WHEN has_failed THEN 'keep_unknown' ELSE 'keep_finished' END;
    END IF;

  -- From here on, the handler has had no effect. It can report a temporary error of the database
  -- even with a 200, as GraphQL does.
  ELSIF has_failed OR mark_was_refused OR @extschema@.idempotency_has_temporary_error(response) THEN
    reply := CASE WHEN mark_was_refused AND status < 400 THEN 'replaced' ELSE 'watch' END;
    change := 'keep_unmarked';

  ELSIF can_be_stored AND (kind = 'success'
    OR kind = 'final_error' AND (NOT claim ? 'is_form' OR response @> '{"final": true}'))
  THEN
    reply := 'store';

  ELSIF status < 400 OR claim ? 'replaced_draft' THEN
    reply := 'send';
    change := free_key;

  ELSE
    reply := 'watch';
    change := 'keep_unmarked';
  END IF;

  -- A failure promises the client nothing, so we never replace it.
  IF has_failed AND reply IN ('replaced', 'unknown') THEN
    reply := 'watch';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_decide_end(text, jsonb, jsonb, text, boolean) IS
'Internal: decides what becomes of the key and the response of an attempt, and changes nothing.';

-- Records the status of an attempt that has ended without a stored response. change is one of the
-- three results of idempotency_decide_end that begin with "keep".
CREATE OR REPLACE FUNCTION @extschema@.idempotency_keep_attempt(
  keys regclass, claim jsonb, status integer, change text)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  times jsonb;
  expiry timestamptz;
BEGIN
  -- The SELECT is separate, because Citus refuses casts to timestamptz in an UPDATE.
  EXECUTE format('SELECT response_body FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO times
  USING principal, id;
  expiry := CASE change
    WHEN 'keep_unknown' THEN CASE
      WHEN times ? 'case_expires' THEN (times ->> 'keep_until')::timestamptz
      ELSE 'infinity'
    END
    -- No operator has to look at this key, so it expires with its ttl, but not within 24 hours.
    WHEN 'keep_finished' THEN least((times ->> 'keep_until')::timestamptz,
      greatest((times ->> 'expires_at')::timestamptz, clock_timestamp() + interval '24 hours'))
    -- The row stays for takeover_after, so that a late write of the handler can still mark it.
    WHEN 'keep_unmarked'
    THEN clock_timestamp() + make_interval(secs => (claim ->> 'takeover_seconds')::integer)
  END;
  EXECUTE format($query$
    UPDATE %s
    SET response_status = $3, response_body = $4, expires_at = $5
    WHERE principal_id = $1 AND key = $2$query$, keys)
  USING principal, id,
    CASE change WHEN 'keep_unmarked' THEN 100 ELSE 101 END,
    times || jsonb_build_object('first_status', status), expiry;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_attempt(regclass, jsonb, integer, text) IS
'Internal: records the status of an attempt that has ended without a stored response.';

-- Carries out a result of idempotency_decide_end, and returns its reply.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_apply_end(
  keys regclass, claim jsonb, response jsonb, decision record)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace;
  principal uuid;
  id uuid;
  status integer;
  is_inserted boolean;
BEGIN
  IF decision.change = 'none' AND decision.warning IS NULL THEN
    RETURN decision.reply;
  END IF;
  home := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal := claim ->> 'principal_id';
  id := claim ->> 'key';
  status := response ->> 'status';

  IF decision.warning = 'lost_mark' THEN
    RAISE WARNING 'the idempotency key of a request has lost its mark' USING
      DETAIL = format('The request with the key %s of the principal %s has committed, '
        'but its key was deleted, or a crash or a failover has lost that commit.', id, principal),
      HINT = 'To lose no commit, leave synchronous_commit on, and use a synchronous standby.';
  ELSIF decision.warning = 'settled_early' THEN
    RAISE WARNING 'a request has ended after its idempotency key was resolved' USING
      DETAIL = format('The request with the key %s of the principal %s has ended with the status '
        '%s, and may have written since the operator looked.', id, principal, status),
      HINT = 'Check its data again. idempotency_reopen_case takes a wrong response back.';
  END IF;

  CASE decision.change
    WHEN 'none' THEN
      NULL;
    WHEN 'delete' THEN
      EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys)
      USING principal, id;
    WHEN 'restore_draft' THEN
      EXECUTE format('SELECT %s.idempotency_end_form($1, $2, $3, $4, false, false, $5)', home)
      USING keys, principal, id, status, claim ->> 'replaced_draft';
    WHEN 'keep_unmarked', 'keep_finished', 'keep_unknown' THEN
      EXECUTE format('SELECT %s.idempotency_keep_attempt($1, $2, $3, $4)', home)
      USING keys, claim, status, decision.change;
    WHEN 'insert_unknown' THEN
      EXECUTE format('SELECT %s.idempotency_insert_unknown($1, $2)', home)
      INTO is_inserted
      USING keys, claim;
      -- Only the INSERT can tell whether a retry has written first. Its response then counts.
      IF NOT is_inserted AND decision.reply = 'unknown' THEN
        RETURN 'replaced';
      END IF;
  END CASE;
  RETURN decision.reply;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_apply_end(regclass, jsonb, jsonb, record) IS
'Internal: carries out the decision about the end of an attempt.';

-- The caller has locked the row of the attempt, and has_mark is null if there is no such row. Keep
-- this function a single expression without a SET clause, so that the planner can inline it.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_attempt(
  keys regclass, claim jsonb, response jsonb, kind text, can_be_stored boolean, has_mark boolean)
RETURNS text
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  -- The usual end: a success after a write is stored, whatever else the library reports.
  WHEN has_mark AND can_be_stored AND kind IN ('success', 'page') THEN 'store'
  ELSE @extschema@.idempotency_apply_end(keys, claim, response, @extschema@.idempotency_decide_end(
    CASE
      WHEN has_mark THEN 'marked'
      WHEN NOT has_mark THEN 'unmarked'
      ELSE @extschema@.idempotency_find_key(keys, claim)
    END,
    claim, response, kind, can_be_stored))
END;

COMMENT ON FUNCTION @extschema@.idempotency_end_attempt(
  regclass, jsonb, jsonb, text, boolean, boolean) IS
'Internal: decides what becomes of the key of an attempt with own commits.';
-- What handle_once in C++, Go and Java calls before and after its callback: the two statements of
-- docs/external.md, under the principal of messages, which the first message adds.
--
-- None of these functions sets search_path, because the application's triggers on our tables may
-- need the caller's. So the names of functions are qualified.

-- Row-level security on our table reads app.principal. The application's policies may read it too,
-- so we change it only between these two functions. Each returns its argument, so that a call can
-- be nested between them, which fixes the order of the three.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_switch_principal(principal uuid)
RETURNS uuid
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  earlier text := pg_catalog.current_setting('app.principal', true);
  ignored text; -- an assignment takes less time than PERFORM
BEGIN
  ignored := pg_catalog.set_config('idempotency_claim.earlier_principal', earlier, true);
  ignored := pg_catalog.set_config('app.principal', principal::text, true);
  RETURN principal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_switch_principal(uuid) IS
'Internal: sets the principal for row-level security until idempotency_restore_principal.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_restore_principal(result text)
RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  earlier text := pg_catalog.current_setting('idempotency_claim.earlier_principal');
  ignored text;
BEGIN
  ignored := pg_catalog.set_config('app.principal', earlier, true);
  RETURN result;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_restore_principal(text) IS
'Internal: undoes idempotency_switch_principal.';

-- The service's role may not read the table principals, but a stored key proves that its principal
-- is there. After a renaming of our schema, the name below may be another role's, so we say false.
-- Citus cannot run this query with a forced generic plan.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_has_keys(home regnamespace, principal uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET enable_seqscan = off
SET jit = off
SET plan_cache_mode = auto
AS $$
BEGIN
  IF home::oid IS DISTINCT FROM pg_catalog.to_regnamespace('@extschema@')::oid THEN
    RETURN false;
  END IF;
  RETURN EXISTS (SELECT FROM @extschema@.idempotency_keys WHERE principal_id = principal);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_keys(regnamespace, uuid) IS
'Internal: true only if a principal has a stored key.';

-- Only idempotency_open can add a principal for the service's role, so we open a request with a
-- random key. If the principal is there already, that claims the key, which we roll back.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_message_principal(home regnamespace, principal uuid)
RETURNS uuid
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  request jsonb := pg_catalog.jsonb_build_object(
    'user', principal, 'key', pg_catalog.gen_random_uuid(), 'key_format', 'uuid',
    'action', 'messages', 'fingerprint', pg_catalog.repeat('0', 64));
  lock_timeout text := pg_catalog.current_setting('lock_timeout');
  wait_timeout interval;
  -- The extension lacks this function. The caller may be unable to read pg_extension.
  is_extension boolean :=
    pg_catalog.to_regproc(pg_catalog.format('%s.idempotency_has_principal', home)) IS NULL;
  is_there boolean;
  opened record;
BEGIN
  -- After that claim, the extension would treat the consumer as an HTTP handler, which must not
  -- write after its rollback. So it first looks up an unused key, which gives a 401 without the
  -- principal. The SQL-only installation has no such rule, and cannot always see its principals.
  IF is_extension THEN
    EXECUTE pg_catalog.format(
      'SELECT status IS NULL FROM %s.idempotency_find_request($1, $2)', home)
    INTO is_there
    USING principal, text '00000000-0000-7000-8000-000000000000';
    IF is_there THEN
      RETURN principal;
    END IF;
  END IF;
  -- The first message's row in principals is invisible until that message commits.
  IF lock_timeout = '0' THEN
    EXECUTE pg_catalog.format('SELECT %s.idempotency_setting($1)', home)
    INTO wait_timeout
    USING text 'wait_timeout';
    PERFORM pg_catalog.set_config(
      'lock_timeout', pg_catalog.ceil(1000 * extract(epoch FROM wait_timeout))::text, true);
  END IF;
  BEGIN
    EXECUTE pg_catalog.format('SELECT * FROM %s.idempotency_open($1)', home)
    INTO opened
    USING request;
    IF opened.next = 'run' THEN
      RAISE SQLSTATE 'IK000';
    END IF;
  EXCEPTION WHEN SQLSTATE 'IK000' THEN
    NULL;
  WHEN lock_not_available THEN
    RAISE SQLSTATE 'IK001' USING
      MESSAGE = 'the first message of this database is still running',
      DETAIL = 'All messages share a row in principals, which its transaction is adding.',
      HINT = 'Roll back, and handle this message again later.';
  END;
  IF opened.status = 401 THEN
    RAISE foreign_key_violation USING
      MESSAGE = pg_catalog.format('messages need a row with the id %s in principals', principal),
      DETAIL = 'It could not be added, because that table belongs to the application.',
      HINT = 'Insert it once, with the values that your table requires. '
        'See docs/external.md#messages.';
  END IF;
  PERFORM pg_catalog.set_config('lock_timeout', lock_timeout, true);
  RETURN principal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_message_principal(regnamespace, uuid) IS
'Internal: adds the principal of messages if it is missing, or raises an error that names it.';

-- The next two bodies are standard SQL (RETURN), so PostgreSQL resolves their names at creation,
-- and they survive a renaming of our schema. Each is a single expression, which the planner puts
-- into the caller's statement. A subquery would be planned again at every call.
--
-- We read the outcome through JSON, because (...).outcome would depend on a column of the result's
-- type in the SQL-only installation. Citus takes that for a cycle, and refuses every GRANT.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_begin_message(
  key uuid, consumer text, payload_sha256 bytea, ttl interval)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN @extschema@.idempotency_restore_principal(pg_catalog.row_to_json(
  @extschema@.idempotency_begin(
    CASE
      WHEN @extschema@.idempotency_has_keys('@extschema@'::pg_catalog.regnamespace,
        @extschema@.idempotency_switch_principal(
          @extschema@.idempotency_key(VARIADIC ARRAY['messages'])))
      THEN @extschema@.idempotency_key(VARIADIC ARRAY['messages'])
      ELSE @extschema@.idempotency_add_message_principal('@extschema@'::pg_catalog.regnamespace,
        @extschema@.idempotency_key(VARIADIC ARRAY['messages']))
    END,
    key, consumer, payload_sha256, ttl)
  ) ->> text 'outcome');

COMMENT ON FUNCTION @extschema@.idempotency_begin_message(uuid, text, bytea, interval) IS
'Internal: claims the key of a message, and returns the outcome of idempotency_begin.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_complete_message(key uuid)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN @extschema@.idempotency_restore_principal(
  @extschema@.idempotency_complete(
    @extschema@.idempotency_switch_principal(
      @extschema@.idempotency_key(VARIADIC ARRAY['messages'])),
    key, 204)::text);

COMMENT ON FUNCTION @extschema@.idempotency_complete_message(uuid) IS
'Internal: completes the key of a message, and returns null.';
-- A trigger runs with the privileges of the role that writes. Operators often are superusers, and
-- GRANT ALL lets any role add a trigger. So each function for operators calls this one first.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_refuse_foreign_code(home regnamespace)
RETURNS void
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  code record;
BEGIN
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RETURN;
  END IF;
  -- A default, a constraint or an index can call a function too. No policy applies to a superuser.
  SELECT pg_describe_object(part.classid, part.objid, 0) AS part,
    p.oid::regprocedure AS routine, proowner::regrole AS owner
  INTO code
  FROM pg_depend AS part
  JOIN pg_depend AS called USING (classid, objid)
  JOIN pg_proc AS p ON (p.tableoid, p.oid) = (called.refclassid, called.refobjid)
  JOIN pg_roles AS r ON r.oid = proowner
  WHERE part.refclassid = 'pg_class'::regclass AND part.deptype = 'a'
  AND part.refobjid = ANY (ARRAY(
    SELECT unnest(ARRAY[keys, to_regclass(home || '.idempotency_settings')])::oid
    UNION ALL
    SELECT relid FROM pg_partition_tree(keys)
    UNION ALL
    SELECT conrelid FROM pg_constraint
    WHERE conname = 'made_by_pg_idempotency' AND connamespace = home))
  AND part.classid <> 'pg_policy'::regclass AND NOT prosecdef AND NOT rolsuper
  LIMIT 1;
  IF FOUND THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('this would run code of the role %s as a superuser', code.owner),
      DETAIL = format('The %s calls %s.', code.part, code.routine),
      HINT = 'Log in as the owner of the database instead. Or drop that object, or make its '
        'function SECURITY DEFINER.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_refuse_foreign_code(regnamespace) IS
'Internal: stops a superuser whose write to our tables would run a function of another role.';
-- Erases what the table of keys holds about one person. Both installations have these functions.
--
-- The functions derive principals and keys as idempotency_open does. They never delete from
-- principals, because that would cascade to the keys of running requests, and maybe to rows of the
-- application.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_keys_of_guest(home regnamespace, guest text, headers text[])
RETURNS uuid[]
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  key_format text;
  given uuid[];
  stored uuid[];
BEGIN
  -- A service may use another key_format than this session, so we read the keys in the format text,
  -- which accepts every key.
  EXECUTE format('SELECT %s.idempotency_setting(''key_format''::text)', home) INTO key_format;
  PERFORM set_config('idempotency.key_format', 'text', true);
  EXECUTE format('SELECT ARRAY(SELECT %s.idempotency_key_of_header(unnest($1)))', home)
  INTO given
  USING headers;
  PERFORM set_config('idempotency.key_format', key_format, true);
  IF array_position(given, NULL) IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'keys has a value that is not an idempotency key',
      DETAIL = format('It is element %s.', array_position(given, NULL)),
      HINT = 'Pass each key as the guest has sent it, in the header or in the hidden field.';
  END IF;

  -- The libraries pass the hash of a guest's id. The caller may have the id or the hash, so try
  -- both.
  EXECUTE format($query$
    SELECT array_agg(
      overlay(overlay(hash::text PLACING left(key, 15) FROM 1) PLACING substr(key, 20, 1) FROM 20))
    FROM unnest($1) AS id, unnest($2) AS key,
      %s.idempotency_key(VARIADIC ARRAY['guest', id, key]) AS hash$query$,
    home)
  INTO stored
  USING ARRAY[guest, encode(sha256(convert_to(guest, 'UTF8')), 'hex')], given::text[];
  RETURN stored;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keys_of_guest(regnamespace, text, text[]) IS
'Internal: the keys under which these headers of a guest can be stored.';

-- Deletes keys, but skips the rows of a request that may still be running, because those rows stop
-- a concurrent retry from repeating the work. Three kinds of rows are skipped:
--
--   a row in progress   stays until its attempt has ended, or until its own takeover_after plus one
--                       day has passed since the claim. Such a row holds no response.
--   the rows of steps   stay while their request is unfinished, until takeover_after
--                       has passed since its latest step began. A request between two steps looks
--                       the same as one that was given up, so we can only go by the time.
--   a 307 or 308        stays with the request that has followed it, because a retry finds that
--                       request only through the redirect. See sql/requests/redirects.sql.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = 102)', is_held);
  is_redirect text := $sql$(abs(response_status::integer) IN (307, 308)
    OR response_status = 101
      AND response_body ->> 'first_status' IN ('307', '308')) IS TRUE$sql$;
  -- Steps have not recorded this setting, and neither have all attempts of the formats 4 and 5.
  own_takeover_after text := $sql$CASE state WHEN 'in_progress'
    THEN (response_body ->> 'takeover_seconds')::integer * interval '1s' END$sql$;
  method constant text := '^(?:[(][a-z]+[)] )*(?:POST|PUT|PATCH|DELETE)';
  all_keys uuid[];
  actions text[];
  candidates record;
  steps record;
  -- The parts of a request are its own key and the keys of its steps. These two arrays are
  -- parallel: part_keys[i] is a part of the request whose key is part_requests[i].
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
  is_recent boolean; -- null stands for steps of any age
  moment timestamptz := clock_timestamp();
  followed uuid[] := requests;
BEGIN
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;

  -- A request that has followed a redirect is stored under a key of its own.
  WHILE followed IS NOT NULL LOOP
    EXECUTE format($query$
      SELECT array_agg(key)
      FROM %s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND %s$query$, home, is_redirect)
    INTO followed
    USING principal, followed;
    EXECUTE format(
      'SELECT array_agg(%s.idempotency_key_in_chain(key, 1)) FROM unnest($1) AS key', home)
    INTO followed
    USING followed;
    requests := requests || followed;
  END LOOP;

  -- List the keys first, and later delete only the listed keys. If a request commits its first step
  -- while this function runs, the key of that step stays, so a retry does not repeat the step.
  IF requests IS NULL THEN
    EXECUTE format($query$
      SELECT coalesce(array_agg(key), '{}'), array_agg(key) FILTER (WHERE %s)
      FROM %s.idempotency_keys
      WHERE principal_id = $1$query$, is_unfinished, home)
    INTO all_keys, requests
    USING principal;
  END IF;
  part_requests := requests;
  part_keys := requests;

  -- Finds the steps of each request. A step's key is a version 8 UUID, hashed from the request's
  -- key and the step's name. A step's action is the request's action, a space and that name. The
  -- action and the name can contain spaces themselves, so we try the text after each space as a
  -- name.
  --
  -- The work grows with the number of actions times the number of requests, so we take the actions
  -- in batches. There can be very many actions, because all guests share one principal. Most
  -- differ only in their path, so we cut that off, unless a request's action is a bare method.
  --
  -- All keys of a user are listed already, so we only need the steps of requests that may be
  -- running. A first pass finds those requests, and tries only the names of recent steps.
  FOREACH is_recent IN ARRAY CASE WHEN all_keys IS NULL THEN '{NULL}' ELSE ARRAY[true, false] END
  LOOP
    FOR actions IN EXECUTE format($query$
      SELECT array_agg(action)
      FROM (
        SELECT row_number() OVER () * $2 / 10000 AS batch, CASE
            WHEN EXISTS (SELECT FROM %1$s.idempotency_keys WHERE principal_id = $1 AND action ~ $3)
            THEN action
            ELSE regexp_replace(action, $4, '')
          END AS action
        FROM %1$s.idempotency_keys
        WHERE principal_id = $1 AND substr(key::text, 15, 1) = '8' AND $2 > 0
        AND ($6 IS NULL OR $6 = (created_at >= $5))
        GROUP BY 2) AS numbered
      GROUP BY batch$query$, home)
      USING principal, cardinality(requests), method || '$', method || ' /[^ ]*', silent_since,
        is_recent
    LOOP
      -- This statement must not read a table. If it did, Citus would run it on a worker, which
      -- lacks the grants on our functions.
      EXECUTE format($query$
        WITH step AS (
          SELECT DISTINCT substr(action, place + 1) AS name
          FROM unnest($3) AS action, generate_series(1, length(action)) AS place
          WHERE substr(action, place, 1) = ' '
        )
        SELECT array_agg(request) AS requests,
          array_agg(%s.idempotency_key(VARIADIC ARRAY[$1::text, request::text, 'step ' || name]))
            AS keys
        FROM unnest($2) AS request, step$query$, home)
      INTO candidates
      USING principal, requests, actions;

      EXECUTE format($query$
        SELECT array_agg(request) AS requests, array_agg(key) AS keys
        FROM unnest($2, $3) AS part (request, key)
        JOIN %s.idempotency_keys USING (key)
        WHERE principal_id = $1 AND key = ANY ($3)$query$, home)
      INTO steps
      USING principal, candidates.requests, candidates.keys;
      part_requests := part_requests || steps.requests;
      part_keys := part_keys || steps.keys;
    END LOOP;
    EXIT WHEN is_recent IS NOT TRUE;

    EXECUTE format($query$
      SELECT array_agg(DISTINCT request)
      FROM unnest($2, $3) AS part (request, key)
      JOIN %s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($3) AND (created_at >= $4 OR %s)$query$, home, is_held)
    INTO requests
    USING principal, part_requests, part_keys, silent_since;
  END LOOP;

  -- ANY in place of a join keeps this statement fast even if the statistics expect few keys.
  EXECUTE format($query$
    WITH running AS (
      SELECT unnest(array_agg(key)) AS key
      FROM unnest($3, $4) AS part (request, key)
      JOIN %1$s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($4)
      GROUP BY request
      HAVING bool_or(%2$s) AND $5 - max(created_at) < greatest(max(%4$s), $6)
      UNION ALL
      SELECT key
      FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($4) AND %3$s
      AND $5 - created_at < greatest(%4$s, $6) + interval '24 hours'
    ), deleted AS (
      DELETE FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND key NOT IN (TABLE running)
      AND NOT (%3$s AND $5 - created_at < interval '24 hours') -- a retry has just claimed the key
      AND NOT (%5$s AND left(key::text, 24) IN (SELECT left(key::text, 24) FROM running))
      RETURNING key
    )
    SELECT (SELECT count(*) FROM deleted), count(*) - (SELECT count(*) FROM deleted)
    FROM %1$s.idempotency_keys
    WHERE principal_id = $1 AND key = ANY ($2)$query$,
    home, is_unfinished, is_held, own_takeover_after, is_redirect)
  INTO erased, kept
  USING principal, coalesce(all_keys, part_keys), part_requests, part_keys, moment,
    moment - silent_since;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase_keys(regnamespace, uuid, uuid[]) IS
'Internal: deletes the keys of these requests and of their steps, or all keys of the principal if '
'requests is null.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase(
  user_id text, tenants text[] DEFAULT NULL, guest boolean DEFAULT false, keys text[] DEFAULT NULL)
RETURNS TABLE (tenant text, principal_id uuid, erased bigint, kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  key_table regclass := home || '.idempotency_keys';
  is_uuid boolean := user_id COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  requests uuid[];
  parts text[];
  hash_of_empty text;
  form text;
  principal uuid;
  counts record;
  has_policies boolean := row_security_active(key_table);
  earlier_principal text := current_setting('app.principal', true);
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF coalesce(user_id, '') = '' OR guest IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = CASE WHEN guest IS NULL THEN 'guest must not be null'
        ELSE 'user_id must not be null or empty' END,
      DETAIL = 'These two arguments say whose responses are erased.',
      HINT = 'Pass the members "user" and "guest" as idempotency_open gets them.';
  ELSIF guest AND coalesce(cardinality(keys), 0) = 0 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'a guest cannot be found without its keys',
      DETAIL = 'The table has only a hash of its id together with each key.',
      HINT = 'Pass the keys that it has sent: keys => ARRAY[...]. Or wait until they expire.';
  ELSIF NOT guest AND keys IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'keys is only for a guest',
      DETAIL = 'The function erases all keys of a user.',
      HINT = 'Leave keys out, or pass guest => true.';
  END IF;

  IF NOT has_table_privilege(key_table, 'DELETE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to erase stored responses',
      DETAIL = format('The role %I may not delete from idempotency_keys.', CURRENT_USER),
      HINT = 'Call the function as the role of a service, or pass this role to idempotency_grant.';
  ELSIF has_policies AND NOT (
    -- Under row-level security, we go on only for the table's owner, who could switch the policies
    -- off anyway. We will set app.principal to each principal in turn, and must then see all of its
    -- keys. So this query also requires that no policy is restrictive, and that at least one policy
    -- allows every row or tests only app.principal.
    SELECT coalesce(
      bool_and(polpermissive AND pg_has_role(relowner, 'USAGE'))
        AND bool_or(polcmd = '*' AND (condition = 'true'
          OR condition LIKE '%''app.principal''%' AND condition NOT LIKE '% AND %')),
      false)
    FROM pg_policy
    JOIN pg_class AS c ON c.oid = polrelid, pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = key_table
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'row-level security could hide stored responses',
      DETAIL = format('The policies of idempotency_keys apply to the role %I.', CURRENT_USER),
      HINT = 'Call the function as the role of a service that has BYPASSRLS, or that owns '
        'the table. If the policies are forced, one has to show the keys of app.principal.';
  END IF;

  IF guest THEN
    EXECUTE format('SELECT %s.idempotency_keys_of_guest($1, $2, $3)', home)
    INTO requests
    USING home, user_id, keys;
  ELSIF is_uuid THEN
    user_id := user_id::uuid::text;
  END IF;

  IF '' = ANY (tenants) THEN
    EXECUTE format('SELECT %s.idempotency_key(VARIADIC $1)', home)
    INTO hash_of_empty
    USING ARRAY['user', ''];
  END IF;
  FOR tenant IN
    SELECT NULL UNION SELECT unnest(tenants) COLLATE "C" ORDER BY 1 NULLS FIRST
  LOOP
    principal_id := NULL;
    erased := 0;
    kept := 0;
    -- For an empty tenant, a library passes the empty text, a hash, or no tenant.
    FOREACH form IN ARRAY CASE tenant WHEN '' THEN ARRAY['', hash_of_empty] ELSE ARRAY[tenant] END
    LOOP
      parts := CASE WHEN guest THEN ARRAY['guests', form] ELSE ARRAY['user', form, user_id] END;
      IF is_uuid AND NOT guest AND tenant IS NULL THEN
        principal := user_id;
      ELSE
        EXECUTE format('SELECT %s.idempotency_key(VARIADIC $1)', home)
        INTO principal
        USING array_remove(parts, NULL);
      END IF;
      PERFORM set_config('app.principal', principal::text, true) WHERE has_policies;
      EXECUTE format('SELECT * FROM %s.idempotency_erase_keys($1, $2, $3)', home)
      INTO counts
      USING home, principal, requests;
      erased := erased + counts.erased;
      kept := kept + counts.kept;
      -- All guests share one principal. Of a user's two forms, we return the one that had keys.
      IF NOT guest AND (principal_id IS NULL OR counts.erased + counts.kept > 0) THEN
        principal_id := principal;
      END IF;
    END LOOP;
    RETURN NEXT;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true) WHERE has_policies;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase(text, text[], boolean, text[]) IS
'Deletes a user''s stored responses, both in `tenants` and without a tenant, so their retries '
'run again. For a guest, pass its id, `guest` and the `keys` that it sent. Returns a row per '
'tenant. Requests that may be running are counted in `kept`, so erase them later: those in steps '
'for `takeover_after`, and those with own commits for a day more. Responses under other tenants '
'or guest keys stay until they expire, and so do other users'' responses that mention the person. '
'The row in `principals` has the id or its hash, so delete it once `kept` is 0, after checking '
'what that cascades to. Under row-level security, a service needs BYPASSRLS for this function. '
'Example: SELECT erased, kept FROM idempotency_erase(''4711'', ARRAY[''acme'']);';
-- Settles a key whose outcome is unknown. Release says that its request did not happen, resolve
-- says that it did, and reopen takes a wrong resolve back. sql/operations/unknown_outcomes.sql
-- finds such keys.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_release(principal_id uuid, key uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  earlier_principal text := current_setting('app.principal', true);
  held record;
  deleted bigint;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  -- We do not lock the row, because that takes the privilege UPDATE. So we delete it only if it has
  -- not changed, and look again if a late close or a prolongation came in between.
  FOR tries IN 1..3 LOOP
    EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => false)', home)
    INTO held
    USING home, principal_id, key;
    EXECUTE format($query$
      DELETE FROM %s.idempotency_keys
      WHERE principal_id = $1 AND key = $2 AND state = 'in_progress' AND created_at = $3
      AND response_body IS NOT DISTINCT FROM $4 AND $5 = 'unknown'$query$, home)
    USING principal_id, key, held.created_at, held.times, held.state;
    GET DIAGNOSTICS deleted = ROW_COUNT;
    EXIT WHEN deleted > 0 OR held.state IS DISTINCT FROM 'unknown';
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN deleted > 0;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_release(uuid, uuid) IS
'Frees a key whose outcome is unknown. Its retry then runs the handler again, so undo the first '
'request''s writes beforehand. Returns false for any other key. '
'Example: SELECT idempotency_release(principal_id, stored_key) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

-- Converts an operator's response to the columns response_status and response_body, in the form in
-- which idempotency_close would store it.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_stored_form(
  status integer, body jsonb, headers jsonb, OUT response_status smallint, OUT response_body jsonb)
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  given jsonb := '{"Cache-Control": "no-store"}';
  name text;
  value jsonb;
BEGIN
  IF jsonb_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'headers must be a JSON object',
      DETAIL = format('It is of the type %s.', jsonb_typeof(headers)),
      HINT = 'Pass the headers of the response, such as {"Location": "/orders/7"}.';
  ELSIF body IS NOT NULL THEN
    given := given || jsonb_build_object('Content-Type',
      CASE WHEN status < 300 THEN 'application/json' ELSE 'application/problem+json' END);
  END IF;
  FOR name, value IN SELECT * FROM jsonb_each(headers) LOOP
    name := replace(initcap(name COLLATE "C"), 'Etag', 'ETag');
    IF name COLLATE "C" !~ '^[A-Za-z0-9_-]+$'
      OR name IN ('Set-Cookie', 'Content-Length', 'Transfer-Encoding', 'Connection')
      OR jsonb_typeof(value) <> 'string'
      OR value #>> '{}' COLLATE "C" !~ '^[ -~]*$'
    THEN
      RAISE invalid_parameter_value USING
        MESSAGE = format('the header "%s" cannot be replayed', name),
        DETAIL = 'A header needs a value of printable ASCII, and must not be a cookie or belong to '
          'one connection.',
        HINT = 'Correct the header, or leave it out.';
    END IF;
    given := given || jsonb_build_object(name, value);
  END LOOP;

  IF (status BETWEEN 200 AND 299
    OR status BETWEEN 301 AND 303 AND given ? 'Location'
    OR status BETWEEN 400 AND 499 AND status NOT IN (401, 428, 429)) IS NOT TRUE
  THEN
    RAISE SQLSTATE 'IK004' USING
      MESSAGE = format('status %s is not final', coalesce(status::text, 'null')),
      DETAIL = 'Final are 2xx, 301 to 303 with a Location, and 4xx except for 401, 428 and 429.',
      HINT = 'To let the retry run the handler again, call idempotency_release.';
  ELSIF status IN (204, 205) AND body IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('a response with the status %s has no body', status),
      DETAIL = 'HTTP does not allow one.',
      HINT = 'Leave the body out, or use the status 200.';
  END IF;

  IF coalesce(headers, '{}') = '{}' THEN
    response_status := status;
    response_body := body;
  ELSE
    response_status := -status;
    response_body := jsonb_strip_nulls(jsonb_build_object('headers', given, 'body',
      CASE WHEN given ->> 'Content-Type' LIKE '%json%' THEN body::text ELSE body #>> '{}' END));
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_stored_form(integer, jsonb, jsonb) IS
'Internal: checks the response that an operator has given to idempotency_resolve.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_resolve(
  principal_id uuid, key uuid, status integer, body jsonb DEFAULT NULL, headers jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  earlier_principal text := current_setting('app.principal', true);
  response record;
  held record;
  refusal text;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  EXECUTE format('SELECT * FROM %s.idempotency_stored_form($1, $2, $3)', home)
  INTO response
  USING status, body, headers;
  IF body ->> 'id' COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
    resource_id := coalesce(resource_id, (body ->> 'id')::uuid);
  END IF;

  -- Lock the key's row. idempotency_close, idempotency_release and another idempotency_resolve need
  -- the same lock, so whichever comes first decides what becomes of the key.
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal_id, key;
  refusal := CASE held.state
    WHEN 'unknown' THEN NULL
    WHEN 'settled' THEN 'The key has been settled already. idempotency_reopen_case takes that back.'
    WHEN 'in_steps' THEN 'Its request runs in steps, which a retry finishes.'
    WHEN 'finished' THEN 'Its request has finished.'
    WHEN 'running'
    THEN 'Its request may still be running, until idempotency.takeover_after has passed.'
    WHEN 'free' THEN 'Its request has committed nothing, so a retry runs it.'
    ELSE 'There is no such key. It may have expired, or been released.'
  END;
  IF refusal IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the key has no unknown outcome',
      DETAIL = refusal,
      HINT = 'Pass principal_id and key as idempotency_lookup or idempotency_unknown_outcomes '
        'returns them.';
  END IF;

  -- The client gets at least a whole ttl to fetch the response.
  EXECUTE format($query$
    UPDATE %s.idempotency_keys
    SET state = 'completed', action = $3, response_status = $4, response_body = $5,
      resource_id = $6, expires_at = $7
    WHERE principal_id = $1 AND key = $2$query$, home)
  USING principal_id, key, '(settled) ' || held.action,
    response.response_status, response.response_body, resource_id,
    greatest(nullif(held.expires_at, 'infinity'), clock_timestamp() + make_interval(
      secs => extract(epoch FROM (held.times ->> 'expires_at')::timestamptz - held.created_at)));
  EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
  USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  PERFORM set_config('app.principal', earlier_principal, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_resolve(uuid, uuid, integer, jsonb, jsonb, uuid) IS
'Stores a response for a key whose outcome is unknown, so that its retries get that response. '
'Raises 55000 for any other key. For a body that is not JSON, pass a JSON string, and its '
'`Content-Type` in `headers`. Example: SELECT idempotency_resolve(principal_id, stored_key, 204) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

-- A retry after a release has the same key, and can become a new case. So the next functions also
-- take the created_at of the case that the operator has checked, and leave any other attempt alone.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_lock_case(principal uuid, id uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  earlier_principal text := current_setting('app.principal', true);
  held record;
BEGIN
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal, id;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN (held.state = 'unknown' AND held.created_at = created_at) IS TRUE;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_lock_case(uuid, uuid, timestamptz) IS
'Internal: locks a key, and says whether it is the open case that began at this time.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_release_case(
  principal_id uuid, key uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  WHEN @extschema@.idempotency_lock_case(principal_id, key, created_at)
  THEN @extschema@.idempotency_release(principal_id, key)
  ELSE false
END;

COMMENT ON FUNCTION @extschema@.idempotency_release_case(uuid, uuid, timestamptz) IS
'Calls `idempotency_release` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/existing.md.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_resolve_case(
  principal_id uuid, key uuid, created_at timestamptz, status integer, body jsonb DEFAULT NULL,
  headers jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS boolean
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  WHEN @extschema@.idempotency_lock_case(principal_id, key, created_at)
  THEN (
    SELECT true
    FROM @extschema@.idempotency_resolve(principal_id, key, status, body, headers, resource_id))
  ELSE false
END;

COMMENT ON FUNCTION @extschema@.idempotency_resolve_case(
  uuid, uuid, timestamptz, integer, jsonb, jsonb, uuid) IS
'Calls `idempotency_resolve` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/existing.md.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_reopen_case(
  principal_id uuid, key uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  earlier_principal text := current_setting('app.principal', true);
  held record;
  is_settled boolean;
  ttl interval;
  case_ttl interval;
  keep_until timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal_id, key;
  is_settled := (held.state = 'settled' AND held.created_at = created_at) IS TRUE;
  IF is_settled THEN
    EXECUTE format($query$
      SELECT %1$s.idempotency_setting('key_ttl'::text),
        nullif(%1$s.idempotency_setting('unknown_outcome_ttl'::text), 'never')$query$, home)
    INTO ttl, case_ttl;
    keep_until := greatest(held.expires_at, clock_timestamp() + coalesce(case_ttl, '1 day'));
    -- The response has overwritten the attempt's id and status, so the case gets a new id and a
    -- 500.
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET state = 'in_progress', action = $3, response_status = 101, response_body = $4,
        resource_id = $5, expires_at = $6
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING principal_id, key, substr(held.action, length('(settled) ') + 1),
      jsonb_strip_nulls(jsonb_build_object('first_status', 500, 'keep_until', keep_until,
        'expires_at', created_at + ttl, 'case_expires', case_ttl > '0')),
      gen_random_uuid(), CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  END IF;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN is_settled;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_reopen_case(uuid, uuid, timestamptz) IS
'Takes back a wrong resolve, so that you can settle the case again. Returns false for a key that '
'no operator has resolved. Example: see docs/existing.md.';
-- idempotency_stats() reports the number and the size of the keys. Both installations have it.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_stats(
  OUT keys bigint,
  OUT expired bigint,
  OUT earliest_expiry timestamptz,
  OUT table_bytes bigint,
  OUT index_bytes bigint
)
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  name regclass := home || '.idempotency_keys';
  until timestamptz := now();
  step interval := '5 minutes';
  give_up_at timestamptz := clock_timestamp() + interval '2 seconds';
  found bigint;
  earliest timestamptz;
BEGIN
  -- reltuples is negative until the first ANALYZE.
  SELECT sum(CASE WHEN reltuples < 0 THEN pg_stat_get_live_tuples(oid) ELSE reltuples END),
    sum(pg_table_size(oid)), sum(pg_indexes_size(oid))
  INTO keys, table_bytes, index_bytes
  FROM pg_class
  WHERE relkind = 'r' AND (oid = name OR oid IN (SELECT relid FROM pg_partition_tree(name)));
  expired := 0;
  -- Count the expired keys backwards from now, in growing steps, as the cleanup does. An old
  -- transaction keeps the index entries of deleted keys, which are slow to read. They are the
  -- oldest entries, so we reach them last, and can give up between two steps.
  WHILE until > '-infinity' LOOP
    EXECUTE format(
      'SELECT count(*), min(expires_at) FROM ('
        'SELECT expires_at FROM %s WHERE expires_at > $1 AND expires_at <= $2 '
        'ORDER BY expires_at LIMIT $3) AS k',
      name)
    INTO found, earliest
    USING
      CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END,
      until,
      greatest(10000 - expired, 1);
    expired := least(expired + found, 10000);
    earliest_expiry := coalesce(earliest, earliest_expiry);
    until := CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END;
    step := step * 2;
    IF until > '-infinity' AND clock_timestamp() > give_up_at THEN
      RAISE WARNING 'could not count the expired idempotency keys in time' USING
        DETAIL = 'Their index is slow to read, as when an old transaction keeps many deleted keys.',
        HINT = 'End that transaction, and run VACUUM on the table idempotency_keys.';
      expired := CASE expired WHEN 10000 THEN expired END;
      earliest_expiry := NULL;
      EXIT;
    END IF;
  END LOOP;

  -- Citus keeps the rows in shards, so we add up the shards. The two IFs are nested, because a
  -- query on pg_dist_partition cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = name) THEN
      SELECT sum(greatest(sizes[1], 0)), sum(sizes[2]), sum(sizes[3])
      INTO keys, table_bytes, index_bytes
      FROM run_command_on_shards(name, -- a Citus worker has its own search path, so qualify names
        'SELECT ARRAY[reltuples::pg_catalog.int8, '
          'pg_catalog.pg_table_size(oid), pg_catalog.pg_indexes_size(oid)] '
        'FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) %L::pg_catalog.regclass',
        parallel => false) AS shard,
        CAST(shard.result AS bigint[]) AS sizes;
    END IF;
  END IF;
END
$$;
-- Schedules the cleanup as a job of pg_cron. Both installations have this function.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := to_regnamespace('@extschema@');
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (
    SELECT installed_version FROM pg_available_extensions WHERE name = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  -- Few roles may read cron.database_name, but every role may ask whether pg_cron has defined it.
  cron_is_loaded boolean := 'NO_SHOW_ALL' <> ALL (pg_settings_get_flags('cron.database_name'));
  -- pg_cron accepts a schedule in seconds since version 1.5. If it is installed in another
  -- database, we assume the version that the server offers.
  has_seconds boolean := string_to_array(
    substring(
      coalesce(
        cron_version,
        (SELECT default_version FROM pg_available_extensions WHERE name = 'pg_cron'),
        '1.5')
      FROM '^[0-9.]+'),
    '.')::integer[] >= '{1,5}';
  seconds integer;
  schedule text;
  job bigint;
BEGIN
  EXECUTE format(
    'SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval''::text)::interval)', home)
  INTO seconds;
  schedule := CASE
    WHEN seconds < 60 AND has_seconds THEN seconds || ' seconds'
    WHEN seconds = 86400 THEN '0 0 * * *'
    WHEN seconds % 3600 = 0 AND 86400 % seconds = 0 THEN format('0 */%s * * *', seconds / 3600)
    WHEN seconds % 60 = 0 AND 3600 % seconds = 0 THEN format('*/%s * * * *', seconds / 60)
  END;
  IF schedule IS NULL THEN
    RAISE 'idempotency.cleanup_interval has no cron schedule' USING
      ERRCODE = 'invalid_parameter_value',
      DETAIL = format('It is %s seconds.', seconds),
      HINT = CASE WHEN has_seconds THEN 'Set it to 1 to 59 seconds,' ELSE 'Set it to' END ||
        ' a number of minutes that divides an hour, or a number of hours that divides a day.';
  END IF;
  IF cron_version IS NULL THEN
    RAISE 'extension pg_cron is not installed in this database' USING
      ERRCODE = 'undefined_object',
      DETAIL = 'The scheduled cleanup is a job of pg_cron. '
        'CALL idempotency_cleanup() works without it. '
        'The job logs in like a client, so give its role a password, and put that into the '
        '.pgpass of the server''s system user: see man pg_idempotency, section BY HAND. '
        'After you have scheduled a job, confirm its first run in cron.job_run_details.',
      HINT = CASE
        -- Whoever controls our schema decides what the job runs, so it must not be a superuser's.
        WHEN cron_database = current_database() THEN
          'As a superuser, run: CREATE EXTENSION pg_cron; A login that dumps this database then '
          'needs BYPASSRLS. Call this function again as a worker that is not a superuser.'
        WHEN cron_is_loaded THEN format(
          'Choose a worker that is not a superuser, and schedule its job in '
            'the database %s. The schedule is %L, and the command is %L.',
          coalesce(quote_ident(cron_database), 'that cron.database_name names, usually postgres'),
          schedule, command)
        ELSE format(
          'Install postgresql-%s-cron, add pg_cron to shared_preload_libraries, '
            'and restart the server. Then call this function again.',
          current_setting('server_version_num')::integer / 10000)
      END;
  END IF;
  IF NOT has_schema_privilege('cron', 'USAGE') THEN
    RAISE 'permission denied for schema cron' USING
      ERRCODE = 'insufficient_privilege',
      HINT = format('If %I may schedule jobs, let a superuser grant it USAGE on that schema.',
        CURRENT_USER);
  END IF;
  IF NOT (SELECT rolcanlogin FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RAISE 'role "%" cannot log in', CURRENT_USER USING
      ERRCODE = 'object_not_in_prerequisite_state',
      DETAIL = 'pg_cron runs a job in a session of the role that scheduled it.',
      HINT = format('Schedule the cleanup as a role with LOGIN, after this grant: '
        'SELECT %s.idempotency_grant(''ROLE'', ''worker'');', home);
  END IF;
  -- Remove an old job that is switched off or runs in another database, because cron.schedule would
  -- leave it that way.
  PERFORM cron.unschedule(jobid)
  FROM cron.job
  WHERE jobname = 'idempotency_cleanup'
  AND username = CURRENT_USER
  AND NOT (active AND database = current_database());
  job := cron.schedule('idempotency_cleanup', schedule, command);

  -- An ordinary role can read neither pg_cron's settings nor pg_hba.conf, so only a run can tell.
  RAISE NOTICE 'the cleanup is scheduled, but only a run shows whether its job can log in' USING
    DETAIL = format('By default, pg_cron connects as %I, '
      'and has no password but those in the .pgpass of the server''s system user.', CURRENT_USER),
    HINT = format('In %s seconds, look for "succeeded": SELECT status, return_message '
      'FROM cron.job_run_details WHERE jobid = %s ORDER BY runid DESC LIMIT 5;', seconds, job);
  RETURN job;
END
$$;
-- The view of the requests that wait for a key.

CREATE OR REPLACE VIEW @extschema@.idempotency_waiting WITH (security_invoker = true) AS
SELECT
  waiting.pid,
  activity.usename AS role,
  activity.application_name,
  activity.client_addr,
  waiting.waitstart AS waiting_since,
  pg_catalog.pg_blocking_pids(waiting.pid) AS blocked_by,
  activity.query
FROM pg_catalog.pg_locks AS waiting
JOIN pg_catalog.pg_stat_activity AS activity ON activity.pid = waiting.pid
WHERE NOT waiting.granted
AND activity.datname = pg_catalog.current_database()
-- With Citus, a wait for a key has the lock type userlock. Otherwise it is a wait for the
-- transaction that holds the key. The waiting session then has no transaction id of its own yet,
-- because the claim is its first write.
AND (waiting.locktype = 'userlock'
  OR waiting.locktype = 'transactionid' AND activity.backend_xid IS NULL)
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW @extschema@.idempotency_waiting IS
'Each row is a session of this database that waits in `idempotency_begin`, with the sessions '
'that block it.';
-- The COMMENT ON statements of the public routines that each installation implements in its own
-- way. All other routines have their comment below their definition. docs/sql.md is generated from
-- the comments.
--
-- Both installations run this file, so a routine needs the same signature in both to be listed
-- here. idempotency_key_of_header is missing because only its PL/pgSQL version has a second
-- argument.

COMMENT ON FUNCTION @extschema@.idempotency_begin(
  uuid, uuid, text, bytea, interval, timestamptz) IS
'Claims a key for this transaction. `outcome` is `started` (run the operation, then call '
'`idempotency_complete`), `replay` (send the stored response), `reuse` (the key belongs to '
'another request) or `in_progress`. `at` replaces PostgreSQL''s clock: it becomes `created_at`, '
'and decides whether a stored key has expired. Start a test''s clock at the present, not in the '
'past. The cleanup keeps PostgreSQL''s clock, so a key that is already expired by that clock when '
'its response is stored gets its whole `ttl` again. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_complete(uuid, uuid, integer, jsonb, uuid) IS
'Stores the final response of a key that this transaction started: a success, or a final error '
'after you rolled the operation back to a savepoint. Returns the stored body. Send that body, so '
'that retries match. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_save_final(
  uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) IS
'Stores a final error after you rolled back the whole transaction. Send the response that the '
'function returns, because another request with the key may have been faster. `at` is the time, '
'as in `idempotency_begin`. Example: see docs/sql.md.';

COMMENT ON FUNCTION @extschema@.idempotency_key(text[]) IS
'Makes a key from other values. The same values always give the same key. '
'Example: SELECT idempotency_key(''stripe'', ''evt_1042'');';

COMMENT ON FUNCTION @extschema@.idempotency_open(jsonb, json) IS
'Claims the key of an HTTP request or step. `request` holds the user, key, action and '
'fingerprint. `next` tells you what to do, such as `run` the handler or `send` the returned '
'response. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_close(json, jsonb, bytea) IS
'Reports the handler''s response for the `claim` that `idempotency_open` returned. `response` '
'holds the status and headers. `next` tells you what to do, such as `commit` because the '
'response is stored. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_mark(uuid, uuid, uuid, boolean) IS
'With own commits, records in the key that the handler has written, so that a retry does not '
'repeat the write. Marks only if the calling transaction has written outside of '
'`bookkeeping_tables`, or if `always` is true, and returns whether it has marked. Raises IK008 '
'if the key no longer belongs to this attempt. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_jsonb(text) IS
'Returns the same value or error as a cast to `jsonb`, but is faster with the extension. '
'In the SQL-only installation it is that cast, and takes longer to plan. '
'Example: SELECT idempotency_jsonb(''{"id": 7}'');';

COMMENT ON FUNCTION @extschema@.idempotency_has_deferrable() IS
'Whether this database may have a deferrable constraint. If not, a library can skip '
'`idempotency_check_deferred`. Example: SELECT idempotency_has_deferrable();';

COMMENT ON PROCEDURE @extschema@.idempotency_check_deferred(boolean) IS
'Runs the deferred checks that are due, as COMMIT would, and leaves their constraints in their '
'initial modes. Pass `every` after a SET CONSTRAINTS, to also reset the constraints of tables '
'that were not written. Example: CALL idempotency_check_deferred();';

COMMENT ON FUNCTION @extschema@.idempotency_begin_request(
  uuid, text, text, bytea, text, text, interval, timestamptz) IS
'Begins an HTTP request. `key` is the `Idempotency-Key` header. If `status` is null, run the '
'operation, then call `idempotency_end_request`. Otherwise send the returned response. If an '
'error''s detail is a JSON object, roll back and send the response in it. `at` is the time, as '
'in `idempotency_begin`. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_request(
  uuid, text, integer, text, boolean, uuid, text) IS
'Ends an HTTP request with your JSON response. If `status` is an error, roll back to a savepoint '
'first. Commit if `stored` is true, and otherwise roll back. Then send the returned `headers` '
'and `body`. The body is always stored as `jsonb`, which takes about 40 times its size in memory. '
'Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_with_headers(
  uuid, text, integer, text, boolean, uuid, text, json) IS
'Ends an HTTP request like `idempotency_end_request`, but also with a page, a redirect or text. '
'Pass your response''s `headers`, such as its `Content-Type`. A retry gets the same status, '
'headers and body. An HTML page or a redirect leaves the key free if the operation only read, so '
'that a person can correct a form. A write counts even if it changes no row, and before a redirect '
'so does a row lock or a write that was rolled back. Only the extension counts NOTIFY. Calls to '
'other services and `pg_logical_emit_message` never count, so also write a row if they are your '
'only effect. JSON above 2 MB or `jsonb_limit` is stored as text, which takes about ten times its '
'size in memory. '
'Example: see client/examples/recipes/postgrest.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_find_request(
  uuid, text, bytea, text, text, timestamptz) IS
'Looks a key up like `idempotency_begin_request`, but neither claims nor waits, so it works on a '
'standby. A null `status` means that no response is committed: the request is unknown or still '
'running. Without `request_sha256`, any request with the key matches. `at` replaces '
'PostgreSQL''s clock in deciding whether the key has expired. '
'Example: SELECT status, body FROM idempotency_find_request(idempotency_key(''partner''), '
'''01890a5d-ac96-7b7c-8f89-37c3d0a6c001'');';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, bytea) IS
'Hashes a request for `request_sha256`. The hash covers the method in upper case, the path as sent '
'without its query, and the body as canonical JSON (RFC 8785), in which a long number keeps all '
'its digits. A body without a canonical form is hashed unchanged. To cover a query as the '
'libraries do, take `sha256` of the result followed by the query. With long numbers, that differs '
'from their fingerprint, so do not mix the two on one route. '
'Example: SELECT idempotency_fingerprint(''PUT'', ''/logo'', decode(''ffd8'', ''hex''));';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, text) IS
'Gives the same hash for a text body in UTF-8, or for none. '
'Example: SELECT idempotency_fingerprint(''POST'', ''/orders'', ''{"sku": "A-1"}'');';

COMMENT ON FUNCTION @extschema@.idempotency_configure(text, text) IS
'Stores a setting for this database, or resets it if `value` is null. The change applies to this '
'session and new ones, so reconnect your services. You must own the database, or the SQL-only '
'installation. A setting comes from the first of these that has it: SET, the connection''s '
'options, ALTER ROLE, ALTER DATABASE (which the extension also runs here), and the table '
'`idempotency_settings`. postgresql.conf comes last with the extension, but before that table in '
'the SQL-only installation. A copy of the database keeps only the table. '
'Example: SELECT idempotency_configure(''key_ttl'', ''2 days'');';

COMMENT ON FUNCTION @extschema@.idempotency_setting(text) IS
'Returns a setting as the functions use it, or raises an error if its value is invalid. '
'It does not know `version`, nor `partition_interval` in the SQL-only installation. The '
'extension''s settings appear in `pg_settings` once the session has called this function or '
'claimed a key. '
'Example: SELECT idempotency_setting(''key_ttl'')::interval;';

COMMENT ON FUNCTION @extschema@.idempotency_version() IS
'The version of the functions in this database. Example: SELECT idempotency_version();';

COMMENT ON PROCEDURE @extschema@.idempotency_cleanup(integer) IS
'Deletes expired keys in batches, and commits after each batch. If the table is partitioned, the '
'extension also adds partitions and empties expired ones. Runs with the privileges of the '
'table''s owner. Example: CALL idempotency_cleanup(batch_size => 500);';

COMMENT ON FUNCTION @extschema@.idempotency_schedule_cleanup() IS
'Schedules the cleanup with pg_cron, every `idempotency.cleanup_interval`, and returns the '
'job''s id. `cron.unschedule(''idempotency_cleanup'')` removes the job. '
'Example: see client/tools/pg_idempotency.1.';

COMMENT ON FUNCTION @extschema@.idempotency_stats() IS
'Reports the table''s size, and in `keys` PostgreSQL''s estimate of its rows. `expired` is counted '
'up to 10,000, and `earliest_expiry` is when the oldest expired key expired. If that search takes '
'over two seconds, the function warns, and leaves null what it does not know. '
'Example: SELECT keys, expired FROM idempotency_stats();';

COMMENT ON FUNCTION @extschema@.idempotency_lookup(text, text, text, boolean) IS
'Finds a request by the id of its user and its key as the client sent it, under every '
'`key_format`. Returns one row, whose `outcome` is `completed`, `in_progress`, `unknown`, '
'`settled` or `not_found`. Its caller needs no privilege on the table. '
'Example: SELECT outcome, status FROM idempotency_lookup(''4711'', ''order-1'');';

COMMENT ON FUNCTION @extschema@.idempotency_open_cases() IS
'Counts the keys whose outcome is unknown, and says how old the oldest is and when the first '
'expires (null if none does). Reads the whole table, on which its caller needs no privilege. '
'Example: SELECT cases, oldest_age FROM idempotency_open_cases();';

COMMENT ON FUNCTION @extschema@.idempotency_unfinished_stats() IS
'Counts the unfinished requests in steps that are older than `takeover_after`, and says how old '
'the oldest is and when the first expires. Reads the whole table, on which its caller needs no '
'privilege. Example: SELECT requests, oldest_age FROM idempotency_unfinished_stats();';

COMMENT ON FUNCTION @extschema@.idempotency_stored_secrets(integer) IS
'Lists the actions whose stored responses seem to hold a secret, with the reasons and never the '
'secret. It reads ten responses per action among the latest `sample` keys with a body or a token, '
'and at most 1,000. Above 64 MB, it searches only random pages of the table and the keys that '
'expire last. The last row has no action, and says how many it has read. Its caller needs no '
'privilege on the table. Example: SELECT action, reason FROM idempotency_stored_secrets();';
-- The privileges of the routines and the view that this script has created, in both installations.
-- It leaves alone the objects whose oids are in the setting idempotency_migrate.keep_privileges.
--
-- Default privileges may grant EXECUTE to other roles, or withhold it from PUBLIC. We undo both,
-- also on a public routine: PostgreSQL would record such a grant as the extension's own, and before
-- version 17, a dump then fails to restore once that role has been dropped.
DO $$
DECLARE
  old oid[] := current_setting('idempotency_migrate.keep_privileges');
  new record;
  role text;
BEGIN
  FOR new IN
    SELECT 'ROUTINE ' || oid::regprocedure AS object, proowner AS owner,
      coalesce(proacl, acldefault('f', proowner)) AS acl,
      ARRAY(SELECT purpose FROM @extschema@.idempotency_install_purposes() WHERE name = proname)
        AS purposes
    FROM pg_proc
    WHERE pronamespace = '@extschema@'::regnamespace AND starts_with(proname, 'idempotency_')
    AND oid <> ALL (old)
    UNION ALL
    SELECT 'TABLE ' || oid::regclass, relowner, relacl, '{worker}'
    FROM pg_class
    WHERE oid = '@extschema@.idempotency_waiting'::regclass AND oid <> ALL (old)
  LOOP
    FOR role IN
      SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
      FROM aclexplode(new.acl)
      WHERE grantee <> new.owner AND (grantee <> 0 OR new.purposes <> '{}')
    LOOP
      EXECUTE format('REVOKE ALL ON %s FROM %s', new.object, role);
    END LOOP;
    IF new.purposes = '{}' THEN
      EXECUTE format('GRANT EXECUTE ON %s TO PUBLIC', new.object);
      CONTINUE;
    END IF;
    EXECUTE format('GRANT %s ON %s TO pg_database_owner%s',
      CASE WHEN starts_with(new.object, 'TABLE') THEN 'SELECT' ELSE 'EXECUTE' END, new.object,
      CASE WHEN 'monitor' = ANY (new.purposes) THEN ', pg_monitor' END);
  END LOOP;
END
$$;
$portable$;
-- Lists the objects of the first two SQL-only installations, which wrote the formats 1 and 2. Later
-- ones list their own objects in the function idempotency_objects, so this file never grows. Each
-- name below lacks its prefix idempotency_.
--
-- The result goes into the setting idempotency_migrate.released, with a line for each object of the
-- version that is installed.
DO $$
DECLARE
  of_both text[] := ARRAY[
    'begin(uuid,uuid,text,bytea,interval,timestamp with time zone)',
    'begin_request(uuid,text,text,bytea,text,text,interval,timestamp with time zone)',
    'begin_result',
    'canonical_json(text)',
    'canonical_number(text)',
    'canonical_string(text)',
    'canonical_value(json,integer)',
    'check_completed ON idempotency_keys',
    'check_completed()',
    'claim(uuid,uuid,text,bytea,interval,timestamp with time zone,boolean,text)',
    'cleanup(integer)',
    'complete(uuid,uuid,integer,jsonb,uuid)',
    'delete_expired(integer)',
    'end_request(uuid,text,integer,text,boolean,uuid,text)',
    'end_result',
    'fingerprint(text,text,bytea)',
    'fingerprint(text,text,text)',
    'headers(integer,jsonb,uuid,text,boolean)',
    'key(text[])',
    'require(text,text)',
    'save_final(uuid,uuid,text,bytea,integer,jsonb,uuid,interval,timestamp with time zone)',
    'schedule_cleanup()',
    'stats()',
    'waiting'];
  of_format_1 text[] := ARRAY[
    'key_of_header(text)',
    'problem(text,text,boolean)'];
  of_format_2 text[] := ARRAY[
    'check_size(integer)',
    'configure(text,text)',
    'end(uuid,uuid,integer,text,boolean,uuid,text,jsonb)',
    'end_with_headers(uuid,text,integer,text,boolean,uuid,text,json)',
    'find_request(uuid,text,bytea,text,text,timestamp with time zone)',
    'given_headers(json)',
    'has_principal(uuid)',
    'key_of_header(text,text)',
    'problem(text,text,text)',
    'response(idempotency_begin_result,text,text)',
    'setting(text)',
    'store(uuid,uuid,integer,jsonb,uuid)',
    'store_page(uuid,uuid,integer,jsonb,uuid)',
    'version()'];
  is_format_2 boolean := to_regprocedure(current_setting('idempotency_migrate.home')
    || '.idempotency_store_page(uuid, uuid, integer, jsonb, uuid)') IS NOT NULL;
BEGIN
  PERFORM set_config(
    'idempotency_migrate.released', string_agg('idempotency_' || name, E'\n'), true)
  FROM unnest(of_both || CASE WHEN is_format_2 THEN of_format_2 ELSE of_format_1 END) AS name;
END
$$;
-- Finds the functions, types, views and triggers that are ours, with their owners and privileges.
-- The name is not enough, because an application's objects may begin with idempotency_ too. The
-- results go into these settings, whose names begin with idempotency_migrate:
--
--   catalog   a query for all objects in the schema $1 that begin with idempotency_, ours or not.
--             The xmin of an object changes when it is redefined.
--   before    the rows of that query before we change anything, as JSON, each with is_ours
--   lost      whether an object of the SQL-only installation is missing
SET LOCAL idempotency_migrate.catalog = $$
  SELECT oid, xmin::text, kind, name, object, replace(object, $1 || '.', '') AS signature,
    owner, acl
  FROM (
    SELECT oid, xmin, 'ROUTINE', proname, oid::regprocedure::text, proowner,
      coalesce(proacl, acldefault('f', proowner)), pronamespace
    FROM pg_proc
    UNION ALL
    SELECT oid, xmin, 'VIEW', relname, oid::regclass::text, relowner,
      coalesce(relacl, acldefault('r', relowner)), relnamespace
    FROM pg_class
    WHERE relkind = 'v'
    UNION ALL
    SELECT t.oid, t.xmin, 'TYPE', typname, t.oid::regtype::text, typowner, NULL, typnamespace
    FROM pg_type AS t
    LEFT JOIN pg_class AS c ON c.oid = typrelid
    WHERE coalesce(relkind, 'c') = 'c'
    UNION ALL
    SELECT t.oid, t.xmin, 'TRIGGER', tgname, format('%I ON %s', tgname, tgrelid::regclass), NULL,
      NULL, relnamespace
    FROM pg_trigger AS t
    JOIN pg_class AS c ON c.oid = tgrelid
  ) AS objects (oid, xmin, kind, name, object, owner, acl, schema)
  WHERE schema = to_regnamespace($1) AND starts_with(name, 'idempotency_')
$$;

DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  is_portable boolean := current_setting('idempotency_migrate.installed') = 'portable';
  -- The function idempotency_objects lists the objects of the SQL-only installation. We read the
  -- list from that function's source, so that none of its code runs.
  listed text[] := (
    SELECT string_to_array(split_part(prosrc, '''', 2), E'\n')
    FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_objects()'));
  released text[] := string_to_array(current_setting('idempotency_migrate.released'), E'\n');
  before json;
  lost boolean;
BEGIN
  EXECUTE format($query$
    SELECT coalesce(json_agg(objects), '[]'), NOT coalesce(array_agg(signature) @> $2, false)
    FROM (
      SELECT *, signature = ANY ($2) OR oid IN (
        SELECT objid
        FROM pg_depend
        WHERE deptype = 'e'
        AND (pg_identify_object(refclassid, refobjid, 0)).identity = 'pg_idempotency') AS is_ours
      FROM (%s) AS catalog
    ) AS objects$query$, current_setting('idempotency_migrate.catalog'))
  INTO before, lost
  USING home, CASE WHEN is_portable THEN coalesce(listed, released) ELSE '{}' END;

  PERFORM set_config('idempotency_migrate.before', before::text, true),
    set_config('idempotency_migrate.lost', lost::text, true);
END
$$;
-- Creates the schema of a new installation.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
BEGIN
  -- A quote, a dollar sign or a backslash in the schema's name could end a string in our functions.
  -- PostgreSQL has the same rule for the schemas of extensions.
  IF (parse_ident(home))[1] ~ E'["$''\\\\]' THEN
    RAISE invalid_name USING MESSAGE = format('pg_idempotency cannot use the schema %s', home),
      HINT = 'Choose a name without quotes, dollar signs and backslashes.';
  END IF;
  -- IF NOT EXISTS would need the privilege to create the schema even if the schema exists.
  IF to_regnamespace(home) IS NULL THEN
    EXECUTE format('CREATE SCHEMA %s', home);
  END IF;
END
$$;
-- Decides whether the functions have to be replaced. There are two kinds of installation:
-- extension, and portable (SQL-only). This file uses these settings, whose names begin with
-- idempotency_migrate:
--
--   wanted    input: the kind to install, or "any" for the extension if the caller can create it
--             output: the kind that this database will have
--   switch    input: whether an existing installation of the other kind changes to the wanted kind
--   version   input: the version of the functions that this SQL brings
--   portable  input: the SQL of the SQL-only installation
--   build     output: a hash of that SQL, and the schema, which tell one build from another
--   renew     output: whether a restore without privileges has opened the functions to PUBLIC
--   replace   output: whether to replace the functions
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  wanted text := current_setting('idempotency_migrate.wanted');
  our_version text := current_setting('idempotency_migrate.version');
  -- The functions have the schema's name in their text, so a renamed schema needs an update too.
  build text := format('%s in %s', encode(
    sha256(convert_to(current_setting('idempotency_migrate.portable'), 'UTF8')), 'hex'), home);
  -- This is null for an installation that is too old to record its version. The test below then
  -- rightly treats it as not newer than our_version.
  installed_version text := (
    SELECT conname
    FROM pg_constraint
    WHERE contypid = to_regtype(home || '.idempotency_installed_version'));
  list regprocedure := to_regprocedure(home || '.idempotency_objects()');
  renew boolean := installed = 'portable' AND EXISTS (
    SELECT FROM pg_proc
    WHERE oid = to_regprocedure(home || '.idempotency_cleanup(integer)') AND proacl IS NULL);
  stranger regrole;
  is_current boolean;
BEGIN
  IF installed <> 'none' AND NOT current_setting('idempotency_migrate.switch')::boolean THEN
    wanted := installed;
  ELSIF wanted = 'any' THEN
    wanted := 'portable';
    -- The only way to learn whether a managed server lets this role create the extension is to try.
    IF EXISTS (
      SELECT FROM pg_available_extensions
      WHERE name = 'pg_idempotency'
      AND string_to_array(default_version, '.')::integer[]
        >= string_to_array(our_version, '.')::integer[])
    THEN
      BEGIN
        EXECUTE format('CREATE EXTENSION pg_idempotency SCHEMA %s', home);
        RAISE SQLSTATE 'IK000'; -- rolls CREATE EXTENSION back
      EXCEPTION WHEN SQLSTATE 'IK000' OR insufficient_privilege OR undefined_file THEN
        -- A library that does not load is no reason for the other kind: create_extension.sql
        -- reports it. A superuser lacks a privilege only if the server cannot read that file.
        IF SQLSTATE <> '42501' OR current_setting('is_superuser')::boolean THEN
          wanted := 'extension';
        END IF;
      END;
    END IF;
  END IF;

  -- With Citus we refuse a new SQL-only installation. An existing one still gets its updates, with
  -- a warning.
  IF wanted = 'portable' AND installed <> 'portable'
    AND to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL
  THEN
    RAISE feature_not_supported USING
      MESSAGE = 'Citus needs the extension pg_idempotency',
      DETAIL = 'Citus cannot distribute the keys of the SQL-only installation, so a retry could '
        'repeat a write on a worker.',
      HINT = 'Install the files of the extension on every node. Then run as a superuser: '
        'migrations/migrate up CONNINFO, and migrations/migrate up CONNINFO migrations/citus. '
        'The folder migrations is in the sources of pg_idempotency, and in /usr/share/idempotency '
        'with idempotency-tools.';
  END IF;

  -- An update calls the functions that it finds, and the owner of the schema can replace them.
  IF installed = 'portable' AND wanted = 'portable' AND current_setting('is_superuser')::boolean
  THEN
    SELECT owner INTO stranger
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (oid oid, owner oid, is_ours boolean)
    LEFT JOIN pg_proc AS p USING (oid)
    WHERE (is_ours OR oid = list)
    AND (prosecdef AND owner = to_regrole('idempotency_owner')) IS NOT TRUE
    AND (SELECT NOT bool_or(pg_has_role(owner, r.oid, 'MEMBER')) FROM pg_roles AS r WHERE rolsuper);
  END IF;
  IF stranger IS NOT NULL THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('the installation in the schema %s belongs to the role %s', home, stranger),
      DETAIL = 'An update by a superuser would run code that this owner can replace.',
      HINT = format('Connect as %s.', stranger);
  END IF;

  IF installed <> wanted THEN
    is_current := false;
  ELSIF installed = 'extension' THEN
    is_current := true; -- create_extension.sql updates it in place
  ELSIF string_to_array(installed_version, '.')::integer[]
    > string_to_array(our_version, '.')::integer[]
  THEN
    -- Each service brings a copy of this SQL, and an older copy must not downgrade the functions.
    RAISE NOTICE 'the functions have version %, which is newer, so they stay', installed_version;
    is_current := true;
  ELSE
    is_current := list IS NOT NULL AND NOT current_setting('idempotency_migrate.lost')::boolean
      AND NOT renew
      AND substring(obj_description(to_regprocedure(home || '.idempotency_version()'), 'pg_proc')
          FROM 'Installed build: (.*)')
        IS NOT DISTINCT FROM build
      -- idempotency_delete_expired should belong to the owner of the table of keys. If it does not,
      -- we replace the functions, which corrects the owner. That works only if the caller has the
      -- privileges of the table's owner, and may drop the function.
      AND NOT EXISTS (
        SELECT FROM pg_class AS c, pg_proc AS p
        JOIN pg_namespace AS n ON n.oid = pronamespace
        WHERE p.oid = to_regprocedure(home || '.idempotency_delete_expired(integer)')
        AND c.oid = to_regclass(home || '.idempotency_keys')
        AND proowner <> relowner
        AND (pg_has_role(proowner, 'USAGE') OR pg_has_role(nspowner, 'USAGE'))
        AND pg_has_role(relowner, 'USAGE'));
  END IF;

  PERFORM set_config('idempotency_migrate.wanted', wanted, true),
    set_config('idempotency_migrate.build', build, true),
    set_config('idempotency_migrate.renew', renew::text, true),
    set_config('idempotency_migrate.replace', (NOT is_current)::text, true);
END
$$;
-- Chooses the tables that install/lock.sql locks before the functions are replaced. A request may
-- have begun with the old functions before it waits. If we switch between the extension and the
-- SQL-only installation, such a request fails, and has to run again.
--
-- A superuser's tables will get another owner, and the settings may change. We lock those tables
-- now too, because later a request could hold one of them while it waits for the keys.
DO $$
BEGIN
  PERFORM set_config('idempotency_migrate.tables', ARRAY(
    SELECT c.oid
    FROM pg_class AS c
    JOIN pg_roles AS owner ON owner.oid = relowner
    WHERE current_setting('idempotency_migrate.installed') <> 'none'
    AND current_setting('idempotency_migrate.replace')::boolean
    AND relnamespace = to_regnamespace(current_setting('idempotency_migrate.home'))
    AND (relname = 'idempotency_keys'
      OR relname = 'idempotency_settings' AND pg_has_role(relowner, 'USAGE')
      OR rolsuper AND current_setting('is_superuser')::boolean
        AND c.oid IN (SELECT conrelid FROM pg_constraint WHERE conname = 'made_by_pg_idempotency'))
    ORDER BY relname)::text, true);
END
$$;
DO
$lock$
DECLARE
  tables regclass[] := current_setting('idempotency_migrate.tables');
  own_timeout text := current_setting('lock_timeout');
  deadline timestamptz := coalesce(
    clock_timestamp() + nullif(own_timeout, '0')::interval, 'infinity');
  patience interval := '500 milliseconds';
  wait interval;
  wanted regclass;
  holders text[];
BEGIN
  LOOP
    BEGIN
      wait := patience;
      FOREACH wanted IN ARRAY tables LOOP
        PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(
          epoch FROM least(deadline, clock_timestamp() + wait) - clock_timestamp())))::text, true);
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', wanted);
        -- A request may hold the next table while it waits for this one. We give up long before
        -- PostgreSQL would end that request as a deadlock.
        wait := '20 milliseconds';
      END LOOP;
      PERFORM set_config('lock_timeout', own_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF clock_timestamp() >= deadline THEN
        RAISE;
      END IF;
    END;

    holders := ARRAY(
      SELECT virtualtransaction
      FROM pg_locks
      JOIN pg_database AS d ON d.oid = database
      WHERE datname = current_database() AND relation = wanted
      AND pid IS DISTINCT FROM pg_backend_pid());
    -- Sleep until the transactions that hold the table have ended. Do not wait for a transaction
    -- that itself waits for a lock, because we may hold that lock. PostgreSQL cannot detect that
    -- deadlock while we sleep, but only when we try to lock the table again.
    WHILE clock_timestamp() < deadline AND EXISTS (
      SELECT FROM pg_locks
      WHERE virtualtransaction = ANY (holders)
      GROUP BY virtualtransaction
      HAVING bool_and(granted))
    LOOP
      PERFORM pg_sleep(0.1);
    END LOOP;
    -- Next time, begin with the table that was busy, and wait longer for it. If slow requests
    -- overlap, the table is never free, so a short wait would always fail.
    tables := wanted || array_remove(tables, wanted);
    patience := least(2 * patience, '1 minute');
  END LOOP;
END
$lock$;
-- Removes the functions of either installation. The keys and the settings stay. An update of the
-- SQL-only installation removes only internal functions, whose arguments and results can differ in
-- each version.
DO $$
DECLARE
  installed text := current_setting('idempotency_migrate.installed');
  is_update boolean := installed = 'portable'
    AND current_setting('idempotency_migrate.wanted', true) IS NOT DISTINCT FROM 'portable';
  -- These objects are the public API that applications use, so an update replaces them in place,
  -- and does not drop them. Each name lacks its prefix idempotency_.
  released text[] := '{begin, begin_request, check_deferred, check_statement, cleanup, close,
    complete, configure, end_request, end_with_headers, erase, find_request, fingerprint,
    grant, has_deferrable, install, key, key_of_header, lookup, mark, open, open_cases, release,
    resolve, save_final, schedule_cleanup, setting, stats, stored_secrets, unknown_outcomes,
    version, prolong_cases, release_case, remove_secrets, reopen_case, resolve_case,
    unfinished_requests, unfinished_stats, waiting,
    begin_result, claim_result, end_result, ending, http_response, next}';
  before json := current_setting('idempotency_migrate.before');
  statement text;
  dependents text;
BEGIN
  IF installed = 'none' OR NOT current_setting('idempotency_migrate.replace')::boolean THEN
    RETURN;
  END IF;

  IF installed = 'extension' THEN
    DROP EXTENSION pg_idempotency;
    RETURN;
  END IF;

  IF is_update THEN
    FOR statement IN
      SELECT format('DROP %s %s', kind, object)
      FROM json_to_recordset(before) AS before (
        oid oid, kind text, name text, object text, signature text, owner oid, is_ours boolean)
      WHERE is_ours
      AND (substr(name, length('idempotency_') + 1) <> ALL (released)
        -- The list "released" spares public objects by name. This function of format 1 was
        -- internal, and only shares its name with a public function, so drop it too.
        OR signature = 'idempotency_key_of_header(text)'
        -- Drop an object of another role too. The caller cannot replace such an object, but may
        -- drop it if the caller owns the schema.
        OR NOT pg_has_role(owner, 'USAGE'))
      ORDER BY array_position('{TRIGGER, VIEW, ROUTINE, TYPE}', kind), oid DESC
    LOOP
      BEGIN
        EXECUTE statement;
      EXCEPTION WHEN dependent_objects_still_exist THEN
        NULL; -- the object stays, and create_portable.sql replaces it in place
      END;
    END LOOP;
    RETURN;
  END IF;

  -- We drop all objects of one kind in a single DROP, so that dependencies among them do not
  -- matter. DROP TRIGGER takes only one name, so each trigger gets its own statement.
  FOR statement IN
    SELECT format('DROP %s %s', kind, string_agg(object, ', '))
    FROM json_to_recordset(before) AS before (kind text, object text, is_ours boolean)
    WHERE is_ours
    GROUP BY kind, CASE kind WHEN 'TRIGGER' THEN object END
    ORDER BY array_position('{TRIGGER, VIEW, ROUTINE, TYPE}', kind)
  LOOP
    EXECUTE statement;
  END LOOP;
EXCEPTION WHEN dependent_objects_still_exist THEN
  -- PostgreSQL's own hint, CASCADE, would remove a policy or a view of the application.
  GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
  RAISE dependent_objects_still_exist USING
    MESSAGE = 'the functions of pg_idempotency cannot be dropped, '
      'because other objects depend on them',
    DETAIL = dependents,
    HINT = 'Stop your services, save the definitions of these objects, and drop them. '
      'After a switch, create them again before your services start.';
END
$$;
-- Creates or updates the extension. After an update, it writes a line for the operator into the
-- setting idempotency_migrate.changes.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  our_version text := current_setting('idempotency_migrate.version');
  version text;
  newest text;
BEGIN
  IF current_setting('idempotency_migrate.wanted') <> 'extension' THEN
    RETURN;
  END IF;

  SELECT installed_version, default_version INTO version, newest
  FROM pg_available_extensions
  WHERE name = 'pg_idempotency';
  IF string_to_array(newest, '.')::integer[] < string_to_array(our_version, '.')::integer[] THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the extension pg_idempotency on this server is too old',
      DETAIL = format('Its files have version %s.', newest),
      HINT = format('Install the files of version %s on the server (see docs/upgrading.md). '
        'Then run this again.', our_version);
  END IF;

  IF current_setting('idempotency_migrate.replace')::boolean THEN
    BEGIN
      EXECUTE format('CREATE EXTENSION pg_idempotency SCHEMA %s', home);
    EXCEPTION WHEN undefined_file OR feature_not_supported OR insufficient_privilege THEN
      IF newest IS NOT NULL
        AND (SQLSTATE = '58P01' OR SQLSTATE = '42501' AND current_setting('is_superuser')::boolean)
      THEN
        RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
          DETAIL = 'The server has the extension pg_idempotency, but cannot load its library.',
          HINT = 'Build the extension for this server, and install it again. To do without the '
            'extension, run: pg_idempotency portable CONNINFO --schema ' || home;
      END IF;
      RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
        HINT = CASE WHEN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL
          THEN 'Citus needs the extension. Install its files on every node, and run this as a '
            'superuser.'
          ELSE 'If this server does not offer the extension, or you may not install it, '
            'run: migrate portable CONNINFO --schema ' || home
        END;
    END;
    RETURN;
  END IF;

  IF version <> newest THEN
    BEGIN
      ALTER EXTENSION pg_idempotency UPDATE;
    EXCEPTION WHEN insufficient_privilege THEN
      RAISE insufficient_privilege USING MESSAGE = SQLERRM,
        DETAIL = format('The extension has version %s.', version),
        HINT = 'As its owner, run: ALTER EXTENSION pg_idempotency UPDATE;';
    END;
    PERFORM set_config('idempotency_migrate.changes',
      format('updated the extension from %s to %s', version, newest), true);
  END IF;
END
$$;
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
-- Restores the privileges after the functions were replaced, so that each role can use what it
-- could use before, and no more.
DO $$
DECLARE
  pair record;
  item record;
BEGIN
  IF NOT current_setting('idempotency_migrate.replace')::boolean
    OR current_setting('idempotency_migrate.renew')::boolean
  THEN
    RETURN;
  END IF;

  -- Old and new objects are paired by name, because arguments differ between versions and
  -- installations.
  FOR pair IN EXECUTE format($query$
    WITH before AS (
      SELECT * FROM json_to_recordset($2)
        AS before (oid oid, name name, signature text, owner oid, acl aclitem[], is_ours boolean)
    )
    SELECT DISTINCT ON (new.oid) new.owner, new.acl, old.acl AS old_acl,
      CASE new.kind WHEN 'VIEW' THEN 'TABLE ' ELSE 'ROUTINE ' END || new.object AS object,
      CASE new.kind WHEN 'VIEW' THEN 'SELECT' ELSE 'EXECUTE' END AS privilege,
      (SELECT oid FROM pg_roles WHERE oid = old.owner AND rolsuper) AS old_superuser
    FROM (%s) AS new
    JOIN before AS old ON old.name = new.name AND old.is_ours AND old.acl IS NOT NULL
    WHERE new.acl IS NOT NULL AND new.oid NOT IN (SELECT oid FROM before)
    ORDER BY new.oid, old.signature = new.signature DESC
    $query$, current_setting('idempotency_migrate.catalog'))
    USING current_setting('idempotency_migrate.home'),
      current_setting('idempotency_migrate.before')::json
  LOOP
    FOR item IN
      SELECT grantee FROM aclexplode(pair.acl)
      WHERE grantee <> pair.owner
      EXCEPT
      SELECT grantee FROM aclexplode(pair.old_acl)
    LOOP
      EXECUTE format('REVOKE ALL ON %s FROM %s',
        pair.object, coalesce(nullif(item.grantee, 0)::regrole::text, 'PUBLIC'));
    END LOOP;

    FOR item IN
      SELECT grantee, is_grantable FROM aclexplode(pair.old_acl)
      WHERE privilege_type = pair.privilege AND grantee IS DISTINCT FROM pair.old_superuser
    LOOP
      EXECUTE format('GRANT %s ON %s TO %s %s',
        pair.privilege, pair.object, coalesce(nullif(item.grantee, 0)::regrole::text, 'PUBLIC'),
        CASE WHEN item.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
  END LOOP;
END
$$;
-- Moves the settings into the table when the SQL-only installation replaces the extension. The
-- extension also stores them with ALTER DATABASE. Those values would win over the table, and
-- without the extension only a superuser could change them.
DO $$
DECLARE
  settings regclass := to_regclass(
    current_setting('idempotency_migrate.home') || '.idempotency_settings');
  name text;
  value text;
BEGIN
  IF current_setting('idempotency_migrate.installed') <> 'extension'
    OR current_setting('idempotency_migrate.wanted') <> 'portable'
  THEN
    RETURN;
  END IF;

  FOR name, value IN EXECUTE format('SELECT * FROM %s.idempotency_install_database_settings()',
    current_setting('idempotency_migrate.home'))
  LOOP
    EXECUTE format(
      'INSERT INTO %s VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = $2', settings)
    USING name, value;
    EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  END LOOP;
END
$$;
-- Adds the tables and privileges that are missing. The setting idempotency_migrate.changes
-- gets a line for each addition, and for replaced functions, so that migrate can print them.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  replaced text;
  added text;
BEGIN
  IF current_setting('idempotency_migrate.replace')::boolean THEN
    replaced := 'replaced the functions with those of the ' ||
      CASE current_setting('idempotency_migrate.wanted')
        WHEN 'extension' THEN 'extension'
        ELSE 'SQL-only installation'
      END;
  END IF;
  EXECUTE format('SELECT %s.idempotency_install_new_routines($1, $2)', home)
  USING home::regnamespace, ARRAY(
    SELECT name
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (name name, is_ours boolean)
    WHERE is_ours AND NOT current_setting('idempotency_migrate.renew')::boolean);
  EXECUTE format('SELECT string_agg(change, $1) FROM %s.idempotency_install() AS change', home)
  INTO added
  USING E'\n';
  PERFORM set_config('idempotency_migrate.changes', concat_ws(E'\n',
    replaced, nullif(current_setting('idempotency_migrate.changes', true), ''), added), true);
END
$$;
-- Deletes the copy of the keys that Citus leaves on the coordinator when it distributes the table,
-- because neither the cleanup nor idempotency_erase reaches that copy. The table may have been
-- distributed by a tool that does not delete the copy, such as goose. So this file runs in every
-- update.
DO $$
DECLARE
  keys regclass := to_regclass(current_setting('idempotency_migrate.home') || '.idempotency_keys');
BEGIN
  IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
    RETURN;
  END IF;
  IF pg_relation_size(keys) > 0
    AND EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
  THEN
    PERFORM truncate_local_data_after_distributing_table(keys);
    PERFORM set_config('idempotency_migrate.changes', concat_ws(E'\n',
      nullif(current_setting('idempotency_migrate.changes'), ''),
      'removed the old copy of the keys from the coordinator'), true);
  END IF;
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING 'the coordinator still has the responses from before the keys were distributed'
    USING DETAIL = SQLERRM || '.',
    HINT = format('As a superuser, run: SELECT truncate_local_data_after_distributing_table(%L);',
      keys);
END
$$;
-- Checks that the installation works: it runs a request, and rolls it back.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  keys regclass := home || '.idempotency_keys';
  principal uuid := gen_random_uuid();
  -- The key is a UUIDv7 of this moment, like a real key. So the check fails if the table is
  -- partitioned and has no partition for today's keys.
  key uuid := lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0')
    || '70008000000000000000';
  -- We skip the test request if the application has policies or triggers on the table of keys,
  -- because they may expect a real request.
  is_guarded boolean := row_security_active(keys) OR EXISTS (
    SELECT FROM pg_trigger
    WHERE tgrelid = keys AND NOT tgisinternal AND tgname <> 'idempotency_check_completed');
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = keys);
  trial text := format($trial$
    SELECT FROM %1$s.idempotency_begin(%2$L::uuid, %3$L::uuid, 'migrate'::text, sha256(''));
    SELECT FROM %1$s.idempotency_complete(%2$L::uuid, %3$L::uuid, 204)$trial$,
    home, principal, key);
BEGIN
  EXECUTE format('SELECT count(%s.idempotency_setting(name)) FROM unnest($1) AS name', home)
  USING '{key_ttl, key_format, wait_timeout, response_limit, reuse_status, error_url}'::text[];
  IF is_guarded OR NOT has_table_privilege(keys, 'INSERT') THEN
    RETURN;
  END IF;

  BEGIN
    -- The table's owner could put code into a default or a CHECK constraint, and our INSERT would
    -- run that code. So the request runs only with privileges that the owner has anyway.
    IF pg_has_role(owner, CURRENT_USER, 'MEMBER') THEN
      EXECUTE trial;
    -- Citus lets only one role use a table in a transaction, and the installer may have used it.
    ELSIF current_setting('is_superuser')::boolean
      AND to_regclass('pg_catalog.pg_dist_partition') IS NULL
    THEN
      EXECUTE format('CREATE FUNCTION pg_temp.idempotency_trial() RETURNS void '
        'LANGUAGE plpgsql SECURITY DEFINER AS %L', format('BEGIN EXECUTE %L; END', trial));
      EXECUTE format('ALTER FUNCTION pg_temp.idempotency_trial() OWNER TO %s', owner);
      PERFORM pg_temp.idempotency_trial();
    END IF;
    RAISE transaction_rollback;
  EXCEPTION
    -- Both errors mean that the trial claim above has worked. Its random principal does not exist,
    -- but PostgreSQL checks the foreign key last, after the table has accepted the key. We raise
    -- transaction_rollback ourselves, to undo the trial.
    WHEN foreign_key_violation OR transaction_rollback THEN
      NULL;
    -- The table's owner may lack EXECUTE on the extension's functions, which is not a fault.
    WHEN insufficient_privilege THEN
      NULL;
    -- Citus refuses a claim until its migration has run, which idempotency_install has just said.
    WHEN object_not_in_prerequisite_state THEN
      IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RAISE;
      END IF;
  END;
END
$$;
DO $$ BEGIN PERFORM set_config('search_path',
  current_setting('idempotency_migrate.search_path'), true); END $$;
-- +pg_idempotency End
COMMIT;
