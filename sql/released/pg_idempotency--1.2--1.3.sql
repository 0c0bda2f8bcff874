-- From version 1.2 to 1.3. The released functions keep their names, arguments, results, owners, grants and C symbols.
-- The build appends shared.sql and install.sql.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

CREATE OR REPLACE FUNCTION idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (SELECT quote_ident(nspname) FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency');
BEGIN
  IF name IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'name must not be null', DETAIL = 'The function needs a value for the argument "name".',
      HINT = 'Pass a value, for example by name: name => ...';
  END IF;
  -- Any function in C loads the library, which checks the value. Everybody may call this one, and it reads no setting.
  EXECUTE format('SELECT %s.idempotency_key_of_header(NULL)', home);
  IF value IS NOT NULL THEN
    EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
    PERFORM set_config('idempotency.' || name, value, false);
    RETURN;
  END IF;
  EXECUTE format('RESET idempotency.%I', name);
  EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  -- RESET goes back to the value that the session began with.
  PERFORM set_config(s.name, s.boot_val, false) FROM pg_settings AS s WHERE s.name = 'idempotency.' || $1 AND s.source = 'database';
END
$$;

COMMENT ON FUNCTION idempotency_configure IS
'Stores a setting for this database, such as idempotency_configure(''key_ttl'', ''2 days''). Null resets it. It holds in this session and in new ones, so let your services reconnect. Only the owner of the database can do that.';

COMMENT ON PROCEDURE idempotency_cleanup IS
'Deletes expired keys in batches and commits after each. For a partitioned table it adds partitions and empties expired ones. Runs with the privileges of the owner of the table.';

CREATE FUNCTION idempotency_open(
  request jsonb,
  previous json DEFAULT NULL,
  OUT next text,
  OUT status integer,
  OUT headers json,
  OUT body bytea,
  OUT claim json
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_open';

COMMENT ON FUNCTION idempotency_open IS
'Begins an HTTP request or one of its steps. request has the user, the key, the action and the fingerprint. next says what to do: run, send, skip, committed or commit_and_again.';

CREATE FUNCTION idempotency_close(
  claim json,
  response jsonb,
  body bytea DEFAULT NULL,
  OUT next text,
  OUT status integer,
  OUT headers json,
  OUT body bytea,
  OUT claim json
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_close';

COMMENT ON FUNCTION idempotency_close IS
'Ends what idempotency_open has begun. response has the status and the headers of the handler. next says what to do: commit, undo, send or again.';

GRANT EXECUTE ON FUNCTION idempotency_open, idempotency_close TO PUBLIC;
-- The SQL that is the same in the extension and beside the functions in PL/pgSQL. The server, or migrations/migrate, fills in the schema.

CREATE FUNCTION @extschema@.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A write keeps its lock on the table until it is committed or rolled back. A lock on rows takes a weaker one.
  -- Among the keys it is the other way round: the claim writes there, and a library locks the key of a step that has had an effect.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
  AND (mode = 'RowShareLock') = (coalesce(pg_partition_root(relation), relation) = keys)
  AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't'));
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- A write to a system catalog may have released its lock. Their OIDs are below 16384.
  RETURN EXISTS (SELECT FROM pg_class WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_may_have_written IS
'False if this transaction has surely kept no write outside of the table of keys. idempotency_end_with_headers asks this before it stores a page.';

GRANT EXECUTE ON FUNCTION @extschema@.idempotency_may_have_written TO PUBLIC;

CREATE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- A table of another name, such as the users of the application, is not ours to fill.
  principals regclass := (
    SELECT confrelid FROM pg_constraint JOIN pg_class ON pg_class.oid = confrelid
    WHERE conrelid = '@extschema@.idempotency_keys'::regclass AND contype = 'f' AND relname = 'principals'
    LIMIT 1);
BEGIN
  IF principals IS NULL THEN
    RETURN false;
  END IF;
  EXECUTE format('INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING', principals) USING id;
  RETURN true;
EXCEPTION WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request'
    USING DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or run: GRANT INSERT ON %s TO %I;', principals, CURRENT_USER);
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_principal IS
'Part of idempotency_open: inserts a principal with the privileges of its caller. False if that is not possible.';

GRANT EXECUTE ON FUNCTION @extschema@.idempotency_add_principal TO PUBLIC;

CREATE FUNCTION @extschema@.idempotency_own_principals()
RETURNS regclass
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  -- If the application has made or extended the table, a row may be an account there.
  SELECT confrelid
  FROM pg_constraint, to_regclass('@extschema@.principals') AS principals
  WHERE conrelid = '@extschema@.idempotency_keys'::text::regclass AND confrelid = principals
  AND obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
  AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_own_principals IS
'The table of principals if it is the one that pg_idempotency has created, or else null.';

CREATE FUNCTION @extschema@.idempotency_adds_as_owner()
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT (pg_has_role(to_regrole('idempotency_app'), 'USAGE') AND NOT has_table_privilege(@extschema@.idempotency_own_principals(), 'INSERT')) IS TRUE
$$;

COMMENT ON FUNCTION @extschema@.idempotency_adds_as_owner IS
'Whether idempotency_open adds a principal with the privileges of the owner of that table. It does so for idempotency_app, and only in our own table.';

GRANT EXECUTE ON FUNCTION @extschema@.idempotency_own_principals(), @extschema@.idempotency_adds_as_owner() TO PUBLIC;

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
WHERE waiting.locktype = 'transactionid'
AND NOT waiting.granted
AND activity.datname = pg_catalog.current_database()
AND activity.backend_xid IS NULL -- begin waits before it writes
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW @extschema@.idempotency_waiting IS
'Sessions of this database that wait in idempotency_begin, and the sessions that block them.';
-- idempotency_install() and its steps: the tables, the roles and their privileges. Both editions
-- have these functions. The tables are no members of the extension, so dumps have their rows.

CREATE FUNCTION @extschema@.idempotency_install_tables(home regnamespace)
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys text := home || '.idempotency_keys';
  principals text := home || '.principals';
  missing text;
BEGIN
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
          'its own: run migrations/migrate up --schema idempotency. If you have created the '
          'extension, drop it first.';
    END IF;
    RETURN;
  END IF;

  -- The comments are those of the migrations. They mark the tables as ours.
  IF to_regclass(principals) IS NULL THEN
    EXECUTE format('CREATE TABLE %s (id uuid PRIMARY KEY)', principals);
    EXECUTE format('COMMENT ON TABLE %s IS %L', principals,
      'Who sends requests; idempotency keys are valid per principal.');
    RETURN NEXT 'created the table ' || principals;
  END IF;

  EXECUTE format($table$
    CREATE TABLE %s (
      principal_id    uuid        NOT NULL,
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
    )$table$, keys);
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

  -- The server knows best whether the principals of an application fit.
  BEGIN
    EXECUTE format('ALTER TABLE %s ADD FOREIGN KEY (principal_id) REFERENCES %s (id) '
      'ON DELETE CASCADE', keys, principals);
  EXCEPTION WHEN undefined_column OR datatype_mismatch OR invalid_foreign_key OR wrong_object_type
  THEN
    RAISE WARNING '% has no foreign key to %, so it accepts every principal', keys, principals
      USING DETAIL = 'The table of your application has no unique column id of the type uuid.',
      HINT = 'In a schema of its own, pg_idempotency has its own table of principals.';
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_tables IS
'Part of idempotency_install: creates the tables that are missing.';

CREATE FUNCTION @extschema@.idempotency_install_roles()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  role text;
BEGIN
  FOREACH role IN ARRAY ARRAY['idempotency_app', 'idempotency_worker'] LOOP
    CONTINUE WHEN to_regrole(role) IS NOT NULL;
    BEGIN
      EXECUTE format('CREATE ROLE %I NOLOGIN', role);
      RETURN NEXT 'created the role ' || role;
    EXCEPTION
      WHEN duplicate_object OR unique_violation THEN
        NULL; -- roles belong to the cluster, and another database was faster
      WHEN insufficient_privilege THEN
        RAISE WARNING 'the role % does not exist, and you may not create it', role
          USING DETAIL = 'Only the owner of the table can use the functions.';
    END;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_roles IS
'Part of idempotency_install: creates the roles that are missing.';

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
  ), on_routine (grantee, signature) AS (
    -- Only the SQL-only edition has the last one of each list.
    SELECT app, unnest(ARRAY[
      'begin(uuid, uuid, text, bytea, interval, timestamptz)',
      'complete(uuid, uuid, integer, jsonb, uuid)',
      'save_final(uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz)',
      'key(text[])',
      'begin_request(uuid, text, text, bytea, text, text, interval, timestamptz)',
      'end_request(uuid, text, integer, text, boolean, uuid, text)',
      'fingerprint(text, text, bytea)',
      'fingerprint(text, text, text)',
      'add_own_principal(uuid)'])
    FROM role
    UNION ALL
    SELECT worker, unnest(ARRAY[
      'stats()', 'schedule_cleanup()', 'cleanup(integer)', 'delete_expired(integer)'])
    FROM role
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
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_grants IS
'Part of idempotency_install: lists the privileges that idempotency_app and idempotency_worker lack.';

CREATE FUNCTION @extschema@.idempotency_install_warnings(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  stranger record;
BEGIN
  -- Services may depend on such privileges, so this takes none away.
  FOR stranger IN
    SELECT coalesce(nullif(held.grantee, 0)::regrole::text, 'PUBLIC') AS name,
      string_agg(DISTINCT c.oid::regclass::text, ', ') AS tables
    FROM pg_class AS c
    CROSS JOIN aclexplode(c.relacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'r' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee, privilege_type)
    WHERE c.relnamespace = home
    AND (c.relname = 'idempotency_keys'
      OR c.relname = 'idempotency_settings' AND privilege_type <> 'SELECT'
      OR obj_description(c.oid, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
    AND NOT c.relrowsecurity
    AND held.grantee <> c.relowner
    AND NOT EXISTS (
      SELECT FROM pg_roles
      WHERE rolname IN ('idempotency_app', 'idempotency_worker')
      AND pg_has_role(nullif(held.grantee, 0), oid, 'MEMBER'))
    GROUP BY held.grantee
  LOOP
    RAISE WARNING 'default privileges give % access to %', stranger.name, stranger.tables
      USING DETAIL = 'These tables hold the stored responses, and decide whether a retry runs.',
      HINT = format('If it is the role of your service, grant it idempotency_app. '
        'Otherwise run: REVOKE ALL ON %s FROM %s;', stranger.tables, stranger.name);
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_warnings IS
'Part of idempotency_install: warns if default privileges have opened the tables to other roles.';

CREATE FUNCTION @extschema@.idempotency_install()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  extension_home regnamespace := (
    SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency');
  home regnamespace := coalesce(extension_home, to_regnamespace('@extschema@'));
  missing_grants text := format('SELECT %s.idempotency_install_grants($1)', home);
  hint text := 'Run the installation as the owner of that object, or as a superuser.';
  missing text;
  is_refused boolean;
BEGIN
  PERFORM pg_advisory_xact_lock(7236844159040310118); -- two installations take turns

  IF extension_home IS NULL AND to_regclass(home || '.idempotency_keys') IS NULL THEN
    RAISE SQLSTATE 'IK005' USING
      MESSAGE = 'table idempotency_keys is missing',
      DETAIL = 'A trigger of the SQL-only installation is gone with it.',
      HINT = 'Run migrations/migrate up, or schema.sql again.';
  END IF;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_tables($1)', home) USING home;
  RETURN QUERY EXECUTE format('SELECT %s.idempotency_install_roles()', home);

  FOR missing IN EXECUTE missing_grants USING home LOOP
    BEGIN
      EXECUTE 'GRANT ' || missing;
    EXCEPTION WHEN insufficient_privilege THEN
      NULL; -- in other cases GRANT only warns, so the next statement looks at the result
    END;
    EXECUTE format('SELECT $2 IN (%s)', missing_grants) INTO is_refused USING home, missing;
    IF NOT is_refused THEN
      RETURN NEXT 'granted ' || missing;
    ELSIF missing LIKE 'USAGE %' THEN
      -- Installations before 1.3 work without it, and must get their update.
      RAISE WARNING 'you may not grant %', missing USING HINT = hint;
    ELSE
      RAISE insufficient_privilege USING MESSAGE = 'you may not grant ' || missing, HINT = hint;
    END IF;
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install IS
'Creates the tables in the schema of the functions, and the roles idempotency_app and idempotency_worker with their privileges. You can run it again: it adds what is missing, and returns a row for each change.';

-- They have the privileges of their caller.
GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_install,
  @extschema@.idempotency_install_tables,
  @extschema@.idempotency_install_roles,
  @extschema@.idempotency_install_grants,
  @extschema@.idempotency_install_warnings
TO PUBLIC;
