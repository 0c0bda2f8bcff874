-- From version 1.3 to 1.4. The released functions keep their names, arguments, results, owners,
-- grants and C symbols. The build appends the functions of the files that both installations share,
-- and of partitions.sql and drop_partitions.sql.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

CREATE FUNCTION idempotency_mark(
  principal_id uuid,
  key uuid,
  attempt uuid,
  always boolean DEFAULT false
)
RETURNS boolean
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_mark';

COMMENT ON FUNCTION idempotency_mark IS
'Notes in the key of an attempt with own commits that its handler has written, if the calling '
'transaction has, or always. Returns whether it has marked. Raises IK008 if the key no longer '
'belongs to this attempt.';

GRANT EXECUTE ON FUNCTION idempotency_mark TO PUBLIC;

CREATE FUNCTION idempotency_has_deferrable()
RETURNS boolean
LANGUAGE c STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_has_deferrable';

COMMENT ON FUNCTION idempotency_has_deferrable IS
'Whether this database may have a deferrable constraint. If not, a library need not check any.';

CREATE PROCEDURE idempotency_check_deferred(every boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_check_deferred';

COMMENT ON PROCEDURE idempotency_check_deferred IS
'Runs the deferred checks that are due, as COMMIT would, and leaves their constraints in their '
'initial modes. After a SET CONSTRAINTS, every also resets those of tables that were not written.';

GRANT EXECUTE ON ROUTINE idempotency_has_deferrable, idempotency_check_deferred TO PUBLIC;

COMMENT ON FUNCTION idempotency_open IS
'Begins an HTTP request or one of its steps. request has the user, the key, the action and the '
'fingerprint. next says what to do: run, send, skip, wait, committed or commit_and_again.';

COMMENT ON FUNCTION idempotency_close IS
'Ends what idempotency_open has begun. response has the status and the headers of the handler. '
'next says what to do: commit, undo, send or again. With own commits: stored, send or watch.';

-- These differ from 1.3 only in their layout. An updated database has the same text as a new one.

CREATE OR REPLACE FUNCTION idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (
    SELECT quote_ident(nspname)
    FROM pg_extension
    JOIN pg_namespace AS n ON n.oid = extnamespace
    WHERE extname = 'pg_idempotency');
BEGIN
  IF name IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'name must not be null',
      DETAIL = 'The function needs a value for the argument "name".',
      HINT = 'Pass a value, for example by name: name => ...';
  END IF;
  -- Any function in C loads the library, which checks the value. Everybody may call this one, and
  -- it reads no setting.
  EXECUTE format('SELECT %s.idempotency_key_of_header(NULL)', home);
  IF value IS NOT NULL THEN
    EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
    PERFORM set_config('idempotency.' || name, value, false);
    RETURN;
  END IF;
  EXECUTE format('RESET idempotency.%I', name);
  EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  -- RESET goes back to the value that the session began with.
  PERFORM set_config(s.name, s.boot_val, false)
  FROM pg_settings AS s
  WHERE s.name = 'idempotency.' || $1 AND s.source = 'database';
END
$$;

CREATE OR REPLACE FUNCTION idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (
    SELECT quote_ident(nspname)
    FROM pg_extension
    JOIN pg_namespace AS n ON n.oid = extnamespace
    WHERE extname = 'pg_idempotency');
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  -- Few roles may read that setting, but all may ask whether a library has defined it.
  cron_is_loaded boolean := 'NO_SHOW_ALL' <> ALL (pg_settings_get_flags('cron.database_name'));
  -- pg_cron knows seconds since version 1.5. In another database, it has the version that the
  -- server offers.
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
BEGIN
  EXECUTE format(
    'SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval'')::interval)', home)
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
        'CALL idempotency_cleanup() works without it.',
      HINT = CASE
        WHEN cron_database = current_database() THEN 'CREATE EXTENSION pg_cron;'
        WHEN cron_is_loaded THEN format(
          '%s: SELECT cron.schedule_in_database(%L, %L, %L, %L, username => %L);',
          coalesce(
            'Run this in the database ' || quote_ident(cron_database),
            'As a superuser, create the extension pg_cron in the database that '
              'cron.database_name names, usually postgres. Run this there'),
          'idempotency_cleanup ' || current_database(), schedule, command, current_database(),
          CURRENT_USER)
        ELSE format(
          'Install postgresql-%s-cron, add pg_cron to shared_preload_libraries, '
            'set cron.database_name to this database, restart the server, '
            'and run CREATE EXTENSION pg_cron.',
          current_setting('server_version_num')::integer / 10000)
      END;
  END IF;
  IF NOT has_schema_privilege('cron', 'USAGE') THEN
    RAISE 'permission denied for schema cron' USING
      ERRCODE = 'insufficient_privilege',
      HINT = format('Run this as a superuser: GRANT USAGE ON SCHEMA cron TO %I;', CURRENT_USER);
  END IF;
  IF NOT (SELECT rolcanlogin FROM pg_roles WHERE rolname = CURRENT_USER) THEN
    RAISE 'role "%" cannot log in', CURRENT_USER USING
      ERRCODE = 'object_not_in_prerequisite_state',
      DETAIL = 'pg_cron runs a job in a session of the role that scheduled it.',
      HINT = 'Schedule the cleanup as a role with LOGIN that is a member of idempotency_worker.';
  END IF;
  -- pg_cron would keep an old job switched off, or in another database.
  PERFORM cron.unschedule(jobid)
  FROM cron.job
  WHERE jobname = 'idempotency_cleanup'
  AND username = CURRENT_USER
  AND NOT (active AND database = current_database());
  RETURN cron.schedule('idempotency_cleanup', schedule, command);
END
$$;

CREATE OR REPLACE FUNCTION idempotency_stats(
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
  name regclass := (
    SELECT format('%I.idempotency_keys', nspname)::regclass
    FROM pg_extension
    JOIN pg_namespace AS n ON n.oid = extnamespace
    WHERE extname = 'pg_idempotency');
  until timestamptz := now();
  step interval := '5 minutes';
  began timestamptz;
  found bigint;
  earliest timestamptz;
BEGIN
  SELECT sum(greatest(reltuples, 0)), sum(pg_table_size(oid)), sum(pg_indexes_size(oid))
  INTO keys, table_bytes, index_bytes
  FROM pg_class
  WHERE relkind = 'r' AND (oid = name OR oid IN (SELECT relid FROM pg_partition_tree(name)));
  expired := 0;
  -- Back from now in growing steps, as the cleanup does: an old transaction keeps the index entries
  -- of deleted keys, which take long to read.
  WHILE until > '-infinity' LOOP
    began := clock_timestamp();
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
    EXIT WHEN found = 0 AND clock_timestamp() - began > '100 milliseconds';
    expired := least(expired + found, 10000);
    earliest_expiry := coalesce(earliest, earliest_expiry);
    until := CASE WHEN step < '1 year' THEN until - step ELSE '-infinity' END;
    step := step * 2;
  END LOOP;
END
$$;
-- The part of the cleanup that adds and empties partitions. Only the extension has it.

-- idempotency_cleanup calls this with the privileges of the owner of the table, and with
-- search_path = pg_catalog, pg_temp.
CREATE OR REPLACE FUNCTION idempotency_maintain_partition(
  keys regclass, at timestamptz, previous uuid,
  OUT reached uuid, OUT added integer, OUT emptied integer)
LANGUAGE plpgsql
AS $$
DECLARE
  -- A partition has the keys of some time. A UUIDv7 begins with that time: 48 bits of milliseconds.
  moment bigint := extract(epoch FROM at) * 1000;
  length bigint :=
    extract(epoch FROM current_setting('idempotency.partition_interval')::interval) * 1000;
  starts bigint := greatest(
    ('x' || left(replace(previous::text, '-', ''), 12))::bit(48)::bigint,
    moment / length * length);
  bounds uuid[] := ARRAY(
    SELECT rpad(lpad(to_hex(time), 12, '0'), 32, '0')
    FROM unnest(ARRAY[moment, starts, (starts / length + 1) * length, moment / length * length])
      AS time);
  -- The keys of that moment, of the two ends of a new partition, and of the start of this interval.
  present uuid := bounds[1];
  new_from uuid := bounds[2];
  new_to uuid := bounds[3];
  end_of_past uuid := bounds[4];
  -- Subscribers of the table as a whole get neither the TRUNCATE of a partition, nor the rows of a
  -- table that becomes one. A key that stays there stops them when a client uses it again.
  is_published boolean := EXISTS (
    SELECT FROM pg_publication AS p, pg_class AS c
    WHERE c.oid = keys AND pubviaroot
    AND (puballtables
      OR p.oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid = keys)
      OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace WHERE pnnspid = relnamespace)));
  needed_after timestamptz := CASE WHEN is_published THEN '-infinity' ELSE at END;
  partition regclass;
  default_partition regclass := (
    SELECT nullif(partdefid, 0) FROM pg_partitioned_table WHERE partrelid = keys);
  new_partition regclass;
  given record;
  name text := keys || to_char(to_timestamp(starts / 1000) AT TIME ZONE 'UTC', '_YYYYMMDDHH24MISS');
  found_keys boolean;
BEGIN
  added := 0;
  emptied := 0;
  SELECT oid, ends INTO partition, reached
  FROM pg_inherits
  JOIN pg_class ON oid = inhrelid,
    left(split_part(pg_get_expr(relpartbound, oid), 'TO (''', 2), 36) AS ends
  WHERE inhparent = keys AND ends COLLATE "C" > previous::text
  ORDER BY ends COLLATE "C"
  LIMIT 1;

  IF partition IS NULL AND starts < moment + 2 * length THEN
    IF default_partition IS NOT NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE key >= %L AND key < %L)',
        default_partition, new_from, new_to)
      INTO found_keys;
    END IF;
    IF found_keys AND is_published THEN
      reached := new_to; -- the default partition keeps the keys of this interval
      RETURN;
    END IF;

    -- Created apart and attached: CREATE TABLE ... PARTITION OF would lock the table against
    -- requests.
    EXECUTE format(
      'CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING COMPRESSION)',
      name, keys);
    new_partition := name;

    -- Default privileges must not show the responses to a role that cannot read them in the table.
    -- pg_dump needs those of the others.
    FOR given IN
      SELECT privilege_type, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
      FROM pg_class, aclexplode(relacl)
      WHERE oid = new_partition AND grantee <> relowner
      AND (NOT has_table_privilege(grantee, keys, privilege_type)
        OR (SELECT relrowsecurity FROM pg_class WHERE oid = keys)
          AND grantee NOT IN (SELECT oid FROM pg_roles WHERE rolbypassrls))
    LOOP
      EXECUTE format('REVOKE %s ON %s FROM %s', given.privilege_type, new_partition, given.role);
    END LOOP;

    IF found_keys THEN
      EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', default_partition);
      EXECUTE format(
        'WITH moved AS (DELETE FROM %s WHERE key >= %L AND key < %L RETURNING *) '
          'INSERT INTO %s SELECT * FROM moved',
        default_partition, new_from, new_to, new_partition);
    END IF;
    EXECUTE format('ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%L) TO (%L)',
      keys, new_partition, new_from, new_to);
    added := 1;
    reached := new_to;
  ELSIF reached <= present AND pg_relation_size(partition) > 0 THEN
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys;
    IF found_keys THEN
      RETURN;
    END IF;

    -- Emptying it frees the space at once, and only requests that use this partition wait for that.
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys; -- of a late retry
    IF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
    END IF;
  END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  -- Requests or a dump are in the way, probably of the other expired partitions too. Each try holds
  -- up requests, so leave them all to the next cleanup.
  reached := CASE WHEN partition IS NOT NULL THEN greatest(reached, end_of_past) END;
END
$$;

COMMENT ON FUNCTION idempotency_maintain_partition IS
'Part of idempotency_cleanup: adds or empties the next partition after the one that ends with '
'the key reached.';
-- The SQL that is the same in the extension and in the SQL-only installation. The server, or
-- migrations/migrate, fills in the schema.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
AS $$
BEGIN
  -- Any lock above that of a read counts as a write, since it stays until the commit or rollback.
  -- The exception is RowShareLock, which SELECT FOR UPDATE takes without changing a row.
  --
  -- The table of keys has its own rule. The claim has written there, so the lock of a write proves
  -- nothing. But RowShareLock counts: a library of 1.2 reports the effect of a step by locking the
  -- row of that step.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
  AND (mode = 'RowShareLock') = (coalesce(pg_partition_root(relation), relation) = keys)
  AND NOT EXISTS (
    SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't')
    OFFSET 0);  -- one search for each lock, and no join with all tables
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- A write to a system catalog may have released its lock. Their OIDs are below 16384.
  RETURN EXISTS (
    SELECT FROM pg_class
    WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_may_have_written IS
'False if this transaction has surely kept no write outside of the table of keys. '
'idempotency_end_with_headers asks this before it stores a page.';


CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The schema of the extension can be renamed, and the name in this text stays.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  -- A table of another name, such as the users of the application, is not ours to fill.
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
  -- For ON CONFLICT, Citus would want the privilege UPDATE too.
  EXECUTE format('INSERT INTO %s (id) VALUES ($1)', principals) USING id;
  RETURN true;
EXCEPTION WHEN unique_violation THEN
  RETURN true; -- a concurrent request was faster
WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request' USING
    DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or run: GRANT INSERT ON %s TO %I;',
      principals, CURRENT_USER);
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_principal IS
'Part of idempotency_open: inserts a principal with the privileges of its caller. False if that '
'is not possible.';


CREATE OR REPLACE FUNCTION @extschema@.idempotency_own_principals()
RETURNS regclass
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  -- If the application has made or extended the table, a row may be an account there.
  SELECT confrelid
  FROM
    coalesce(
      (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
      to_regnamespace('@extschema@')) AS home,
    to_regclass(home::regnamespace || '.principals') AS principals,
    pg_constraint
  WHERE conrelid = to_regclass(home::regnamespace || '.idempotency_keys') AND confrelid = principals
  -- The migration makes only the comment. idempotency_install adds the constraint.
  AND (
    EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = principals AND conname = 'made_by_pg_idempotency')
    OR obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
  AND NOT EXISTS (
    SELECT FROM pg_attribute
    WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_own_principals IS
'The table of principals if it is the one that pg_idempotency has created, or else null.';

-- A body without quotes is bound to the functions that it calls, not to their names.
CREATE OR REPLACE FUNCTION @extschema@.idempotency_adds_as_owner()
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
RETURN (
  pg_catalog.pg_has_role(pg_catalog.to_regrole('idempotency_app'), 'USAGE')
  AND NOT pg_catalog.has_table_privilege(@extschema@.idempotency_own_principals(), 'INSERT')
) IS TRUE;

COMMENT ON FUNCTION @extschema@.idempotency_adds_as_owner IS
'Whether idempotency_open adds a principal with the privileges of the owner of that table. It '
'does so for idempotency_app, and only in our own table.';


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
AND (waiting.locktype = 'userlock' -- with Citus
  OR waiting.locktype = 'transactionid' AND activity.backend_xid IS NULL) -- before begin writes
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW @extschema@.idempotency_waiting IS
'Sessions of this database that wait in idempotency_begin, and the sessions that block them.';
-- idempotency_install() and its steps: the tables, the roles and their privileges. Both
-- installations have these functions. The tables are no members of the extension, so dumps have
-- their rows.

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
  create_keys text;
  missing text;
BEGIN
  -- The comment of the migration says that the table is ours. A constraint says the same, and it
  -- outlives another comment and a dump without comments.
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
      NULL; -- the comment still counts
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
          'its own: run migrations/migrate up --schema idempotency. If you have created the '
          'extension, drop it first.';
    END IF;
    RETURN;
  END IF;

  -- The comments are those of the migrations.
  IF to_regclass(principals) IS NULL THEN
    EXECUTE format('CREATE TABLE %s (id uuid PRIMARY KEY)', principals);
    EXECUTE format('COMMENT ON TABLE %s IS %L', principals,
      'Who sends requests; idempotency keys are valid per principal.');
    EXECUTE add_constraint;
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
  -- The server knows best whether the principals of an application fit. For a foreign key that is
  -- added later, it would read them, and so run code of their owner with our privileges.
  BEGIN
    EXECUTE format(create_keys, keys, format('REFERENCES %s (id) ON DELETE CASCADE', principals));
  EXCEPTION WHEN undefined_column OR datatype_mismatch OR invalid_foreign_key OR wrong_object_type
  THEN
    EXECUTE format(create_keys, keys, '');
    RAISE WARNING '% has no foreign key to %, so it accepts every principal', keys, principals
      USING DETAIL = 'The table of your application has no unique column id of the type uuid.',
      HINT = 'In a schema of its own, pg_idempotency has its own table of principals.';
  END;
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
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install_tables IS
'Part of idempotency_install: creates the tables that are missing.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_roles()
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_grants(home regnamespace)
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
    -- Only the SQL-only installation has the last one of each list.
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
'Part of idempotency_install: lists the privileges that idempotency_app and idempotency_worker '
'lack.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install_warnings(home regnamespace)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  keys regclass := to_regclass(home || '.idempotency_keys');
  principals regclass := to_regclass(home || '.principals');
  own_principals regclass;
  stranger record;
BEGIN
  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- It looks like our table. It may have lost its comment before it got the constraint.
  IF own_principals IS NULL
    AND NOT has_table_privilege(to_regrole('idempotency_app'), principals, 'INSERT')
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

  -- Services may depend on such privileges, so this takes none away.
  FOR stranger IN
    SELECT coalesce(nullif(held.grantee, 0)::regrole::text, 'PUBLIC') AS name,
      string_agg(DISTINCT c.oid::regclass::text, ', ') AS tables
    FROM pg_class AS c
    CROSS JOIN aclexplode(c.relacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'r' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee, privilege_type)
    WHERE c.relnamespace = home
    AND (coalesce(pg_partition_root(c.oid), c.oid) = keys
      OR c.relname = 'idempotency_settings' AND privilege_type <> 'SELECT'
      OR c.oid = own_principals)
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
'Part of idempotency_install: warns if default privileges have opened the tables to other roles, '
'or if new users cannot be added.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install()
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
'Creates the tables in the schema of the functions, and the roles idempotency_app and '
'idempotency_worker with their privileges. You can run it again: it adds what is missing, and '
'returns a row for each change.';

-- They have the privileges of their caller.
-- Rows of idempotency_keys that are more than the response to one request. A label before the
-- action says so, because the table cannot get another column:
--
--   (header)   the client has chosen a key that could be that of a step
--   (draft)    the response to a preview or an autosave, which does not spend the key of its form
--
-- Both installations call these functions, with the privileges of their own caller.

CREATE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^(\((header|draft)\) )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- The action of a step can be anything, since the C++ library of 1.2 used that of the request.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- All other libraries add the name of the step to the action. Those of 1.2 pass the key of a step
  -- as they pass a header, so either of the two can be the step.
  IF action IS NOT NULL THEN
    RETURN (starts_with(stored, action || ' ')
      OR starts_with(action, regexp_replace(stored, labels, '') || ' ')) IS TRUE;
  END IF;

  -- A lookup has no action. It has found a step if there is a request that the row belongs to.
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

COMMENT ON FUNCTION @extschema@.idempotency_is_of_other_kind IS
'Whether a header has found the row of a step, or a step that of a header. A client can compute '
'the key of a step.';

CREATE FUNCTION @extschema@.idempotency_take_draft(
  keys regclass, principal uuid, id uuid, fingerprint bytea, OUT was_draft boolean, OUT draft text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_draft text := $sql$principal_id = $1 AND key = $2 AND starts_with(action, '(draft) ')$sql$;
  taken record;
BEGIN
  EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE %s)', keys, is_draft)
  INTO was_draft
  USING principal, id;
  IF NOT was_draft THEN
    RETURN;
  END IF;

  EXECUTE format($query$
    DELETE FROM %s
    WHERE %s AND request_sha256 <> $3
    RETURNING action, request_sha256, response_status, response_body, resource_id, created_at,
      expires_at$query$, keys, is_draft)
  INTO taken
  USING principal, id, fingerprint;
  IF taken.action IS NOT NULL THEN
    -- The body is a string there, so that the JSON null stays apart from no body.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_take_draft IS
'Part of idempotency_open: deletes the draft of another request, and returns it. With was_draft '
'alone, a concurrent request was faster.';

CREATE FUNCTION @extschema@.idempotency_end_form(
  keys regclass, principal uuid, id uuid, status integer, by_script boolean, has_effect boolean,
  replaced_draft text)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A validation can come between the two clicks of a double click, and the second has to replay.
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
  -- The person still sees the form, or nothing has happened.
  ELSIF status < 300 AND (by_script OR NOT has_effect) THEN
    EXECUTE format($query$
      UPDATE %s
      SET action = '(draft) ' || action
      WHERE principal_id = $1 AND key = $2$query$, keys)
    USING principal, id;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_form IS
'Part of idempotency_close, after the success of a form: makes its row a draft, or brings back '
'the draft that it has replaced.';

GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_is_of_other_kind,
  @extschema@.idempotency_take_draft,
  @extschema@.idempotency_end_form
TO PUBLIC;
-- The keys of handlers that keep their own commits. docs/protocol.md has the rules.
--
-- Such a key is committed while it is in progress. The table cannot get another column, so its row
-- uses those that are empty until there is a response:
--
--   resource_id      the random id of the attempt that holds the key
--   response_status  100 at first, and 101 once the handler has committed a write: the mark
--   response_body    expires_at    when a stored response will expire, by its ttl
--                    keep_until    how long the row stays if it gets none
--                    first_status  of a response that was not stored; the attempt has ended then
--
-- However short the ttl is, neither a retry nor the cleanup may take a running attempt for gone. So
-- keep_until is at least a day after the time of a takeover, and the row begins with that expiry.
--
-- Both installations call these functions, with the privileges of their own caller. Their
-- statements are planned in each call, so each installation has those of the usual request itself:
-- the claim, the mark, and the storing of the response.

CREATE FUNCTION @extschema@.idempotency_meet_attempt(
  keys regclass, principal uuid, id uuid, fingerprint bytea, attempt uuid, takeover_seconds integer,
  OUT verdict text, OUT first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  holder record;
  is_silent boolean;
  is_locked boolean;
BEGIN
  verdict := 'running';
  EXECUTE format($query$
    SELECT resource_id AS attempt, response_status = 101 AS is_marked, request_sha256, created_at,
      (response_body ->> 'first_status')::integer AS first_status
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND state = 'in_progress' AND response_status IN (100, 101)$query$, keys)
  INTO holder
  USING principal, id;
  IF holder.attempt IS NULL THEN
    RETURN; -- it has ended just now, or the row is not that of an attempt
  END IF;
  first_status := holder.first_status;
  is_silent := holder.created_at + make_interval(secs => takeover_seconds) <= clock_timestamp();

  IF holder.is_marked THEN
    verdict := CASE
      WHEN first_status IS NULL AND NOT is_silent THEN 'running'
      WHEN holder.request_sha256 <> fingerprint THEN 'reuse'
      WHEN first_status < 500 THEN 'response_not_kept'
      ELSE 'outcome_unknown'
    END;
    RETURN;
  END IF;

  -- Any request can follow a failure. Only one with own commits follows a silent attempt, or its
  -- own claim whose reply was lost.
  IF first_status IS NULL AND (attempt IS NULL OR NOT is_silent AND attempt <> holder.attempt) THEN
    RETURN;
  END IF;

  -- A mark that is about to commit holds this lock, and so does a retry that was faster.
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

COMMENT ON FUNCTION @extschema@.idempotency_meet_attempt IS
'Part of idempotency_open, for a key in progress: says whether its attempt is running or has '
'ended, and frees the key if that attempt has committed nothing and a retry can take over.';

-- The caller has locked the row of the attempt, and has_mark is null if there is none. kind says
-- what one transaction would do with the response:
--
--   success       store it
--   page          store it if it has an effect; a redirect is one too
--   final_error   store it, except for a form
--   other         leave the key free
--
-- The verdict is the reply of idempotency_close, send or watch, or else one of these:
--
--   store           store it in that row
--   stored_before   an earlier call has stored it, whose reply was lost
--   replaced        a retry has the key, so this attempt cannot have succeeded
CREATE FUNCTION @extschema@.idempotency_end_attempt(
  keys regclass, claim jsonb, response jsonb, kind text, can_be_stored boolean, has_mark boolean)
RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  status integer := response ->> 'status';
  is_temporary boolean := status IN (401, 428, 429)
    OR status >= 400 AND response @> '{"temporary": true}';
  -- The handler may have hidden it in any response, as GraphQL does.
  had_temporary_error boolean := response @? '$.sqlstates[*] ? (
    @ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")';
  of_key text := 'principal_id = $1 AND key = $2';
  is_marked boolean := has_mark OR response @> '{"has_effect": true}' OR claim ? 'has_steps';
  is_stored boolean;
  expiry timestamptz;
  verdict text;
BEGIN
  IF has_mark IS NULL THEN
    EXECUTE format(
      'SELECT state = ''completed'' FROM %s WHERE %s AND created_at = $3', keys, of_key)
    INTO is_stored
    USING principal, id, (claim ->> 'created_at')::timestamptz;
    RETURN CASE
      WHEN is_stored THEN 'stored_before'
      WHEN is_temporary THEN 'send'
      WHEN status < 400 THEN 'replaced'
      ELSE 'watch'
    END;
  END IF;

  verdict := CASE
    WHEN is_temporary THEN 'free'
    WHEN is_marked AND status < 500 AND can_be_stored THEN 'store'
    WHEN is_marked THEN 'send'
    WHEN had_temporary_error OR status >= 500 THEN 'watch'
    WHEN kind = 'success' AND can_be_stored THEN 'store'
    WHEN kind = 'final_error' AND can_be_stored AND NOT claim ? 'is_form' THEN 'store'
    WHEN status < 400 OR claim ? 'replaced_draft' THEN 'free'
    ELSE 'watch'
  END;

  IF verdict = 'store' THEN
    RETURN verdict;
  ELSIF verdict <> 'free' THEN
    IF is_marked THEN -- a statement of its own, since Citus refuses this cast within an UPDATE
      EXECUTE format('SELECT response_body ->> ''keep_until'' FROM %s WHERE %s', keys, of_key)
      INTO expiry
      USING principal, id;
    ELSE -- the key is free, but its row stays for a late write of the handler
      expiry := clock_timestamp() + make_interval(secs => (claim ->> 'takeover_seconds')::integer);
    END IF;
    EXECUTE format($query$
      UPDATE %s
      SET response_status = CASE WHEN $3 THEN 101 ELSE 100 END,
        response_body = response_body || jsonb_build_object('first_status', $4),
        expires_at = $5
      WHERE %s$query$, keys, of_key)
    USING principal, id, is_marked, status, expiry;
  ELSIF claim ? 'replaced_draft' AND NOT is_marked THEN
    EXECUTE format('SELECT %s.idempotency_end_form($1, $2, $3, $4, false, false, $5)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    USING keys, principal, id, status, claim ->> 'replaced_draft';
    verdict := 'send';
  ELSE
    EXECUTE format('DELETE FROM %s WHERE %s', keys, of_key) USING principal, id;
    verdict := 'send';
  END IF;
  RETURN verdict;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_attempt IS
'Part of idempotency_close: decides what becomes of the key of an attempt with own commits.';

CREATE FUNCTION @extschema@.idempotency_unknown_outcomes()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, created_at timestamptz, first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The schema of the extension can be renamed, and the name in this text stays.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT principal_id, key, action, created_at, first_status
    FROM %1$s.idempotency_keys, CAST(response_body ->> 'first_status' AS integer) AS first_status
    WHERE state = 'in_progress' AND response_status = 101
    AND coalesce(first_status >= 500, created_at <= $1 - (
      SELECT %1$s.idempotency_setting('takeover_after')::interval))
    ORDER BY created_at$query$, home)
  USING clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unknown_outcomes IS
'The keys whose handler has committed a write of its own, and has then failed or gone silent. '
'Their retries get outcome_unknown. first_status is null if there was no response. It reads the '
'whole table.';

CREATE FUNCTION @extschema@.idempotency_release(principal_id uuid, key uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  takeover_after interval;
  deleted bigint;
BEGIN
  EXECUTE format('SELECT %s.idempotency_setting(''takeover_after'')', home) INTO takeover_after;
  EXECUTE format($query$
    DELETE FROM %s.idempotency_keys
    WHERE principal_id = $1 AND key = $2 AND state = 'in_progress' AND response_status = 101
    AND coalesce((response_body ->> 'first_status')::integer >= 500, created_at <= $3)$query$, home)
  USING principal_id, key, clock_timestamp() - takeover_after;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  RETURN deleted > 0;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_release IS
'Frees a key that idempotency_unknown_outcomes lists, so that its retry runs the handler again. '
'Undo the writes of the first request before. Returns false for any other key.';

-- They need the privileges of their caller on the table.
GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_meet_attempt,
  @extschema@.idempotency_end_attempt,
  @extschema@.idempotency_unknown_outcomes,
  @extschema@.idempotency_release
TO PUBLIC;
-- The cookies that a route has named for its retries. They stand in the member "cookies" of a whole
-- response, apart from its headers, so only a library that asks for them gets them.
--
-- Both installations call these functions, with the privileges of their own caller.

CREATE FUNCTION @extschema@.idempotency_store_cookies(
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
  -- Two statements, since Citus refuses these functions within an UPDATE.
  EXECUTE format('SELECT response_status, response_body FROM %s WHERE %s', keys, of_key)
  INTO status, body
  USING principal, id;
  IF status > 0 THEN -- that of plain JSON, which has no place for them
    body := jsonb_strip_nulls(jsonb_build_object('headers', headers, 'body', body::text));
  END IF;
  EXECUTE format('UPDATE %s SET response_status = $3, response_body = $4 WHERE %s', keys, of_key)
  USING principal, id, -abs(status), jsonb_build_object('cookies', response -> 'cookies') || body;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store_cookies IS
'Part of idempotency_close: adds the named cookies to the response that it has just stored.';

CREATE FUNCTION @extschema@.idempotency_with_cookies(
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

COMMENT ON FUNCTION @extschema@.idempotency_with_cookies IS
'Part of idempotency_open: the headers of a replay, with the cookies of its stored response.';

GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_store_cookies,
  @extschema@.idempotency_with_cookies
TO PUBLIC;
-- The check of deferred constraints where a handler would have committed. The release of a
-- savepoint does not run it, and SET CONSTRAINTS ALL cannot be taken back. So this names the
-- constraints of the tables that were written. Both installations have these functions.

-- It has no SET clause, because the triggers need the settings of the handler. And it calls nothing
-- of ours, because a role without privileges on our schema runs its text in a DO block.
CREATE PROCEDURE @extschema@.idempotency_check_by_name(every boolean)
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

    -- There are two exact ways to the written tables, and this takes the cheaper one. pg_trigger
    -- grows with the schema. pg_locks grows with the other transactions, and makes them wait.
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

    -- The next two plans are kept for the session, however the catalogs grow.
    PERFORM set_config('enable_seqscan', 'off', true),
      set_config('plan_cache_mode', 'force_generic_plan', true);
    -- An INSERT leaves the foreign keys alone that refer to its table. 4 is the bit of INSERT.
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

    -- A name stands for all constraints of its schema that have it, and for those of the
    -- partitions. A row that moves to another partition has its check at the top.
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
    -- No command gives different modes to the constraints of one name, but a rollback brings them
    -- back. Their checks are then due again, at the latest at the real commit.
    IF names.unlike IS NOT NULL THEN
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', names.unlike);
        RAISE SQLSTATE 'IKEND';
      EXCEPTION WHEN SQLSTATE 'IKEND' THEN
        NULL;
      END;
    END IF;
    EXIT WHEN names.may_write IS NOT TRUE; -- a trigger of the application can make more checks due
  END LOOP;

  IF defer_again IS NOT NULL THEN
    EXECUTE defer_again;
  END IF;
  PERFORM pg_catalog.set_config('search_path', handler_path, true),
    pg_catalog.set_config('enable_seqscan', handler_scans, true),
    pg_catalog.set_config('plan_cache_mode', handler_plans, true);
END
$$;

COMMENT ON PROCEDURE @extschema@.idempotency_check_by_name IS
'Part of idempotency_check_deferred: sets the constraints of the written tables to IMMEDIATE, and '
'back.';

CREATE FUNCTION @extschema@.idempotency_check_statement(every boolean DEFAULT false)
RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The schema of the extension can be renamed, and the name in this text stays.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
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
  -- The handler can take a role that may not call it. Every role may read its text.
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

COMMENT ON FUNCTION @extschema@.idempotency_check_statement IS
'A statement that does what idempotency_check_deferred does, and that every role may run. A '
'library asks for it once, and sends it where a handler would have committed.';

GRANT EXECUTE ON ROUTINE
  @extschema@.idempotency_check_by_name,
  @extschema@.idempotency_check_statement
TO PUBLIC;
-- The part of the cleanup that drops empty partitions. Only the extension has it.

-- A DROP needs a moment without any request, and new requests queue up behind it while it waits.
-- A busy table has no such moment. So this waits once for several partitions, and notes the attempt
-- in a comment on the newest one. If the wait was in vain, the next one needs as many new ones.
CREATE FUNCTION idempotency_drop_partitions(keys regclass, wait_ms integer DEFAULT 0)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '50ms'
AS $$
DECLARE
  worth_a_wait constant integer := 4;
  most_at_once constant integer := 50;
  note constant text := 'Empty. idempotency_cleanup has waited in vain to drop it.';
  present text := lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0');
  unused regclass[] := '{}'; -- the newest first
  partition regclass;
  waits boolean;
  found_keys boolean;
BEGIN
  FOR partition IN
    SELECT oid
    FROM pg_inherits
    JOIN pg_class ON oid = inhrelid,
      substring(pg_get_expr(relpartbound, 0) FROM 'TO [(]''(.{36})') AS ends
    WHERE inhparent = keys AND relkind = 'r' AND ends::uuid <= rpad(present, 32, '0')::uuid
    ORDER BY ends::uuid DESC
  LOOP
    IF pg_relation_size(partition) = 0 THEN
      unused := unused || partition;
    END IF;
    EXIT WHEN cardinality(unused) = most_at_once;
  END LOOP;
  IF unused = '{}' THEN
    RETURN;
  END IF;

  waits := wait_ms > 0 AND cardinality(unused) >= worth_a_wait AND NOT EXISTS (
    SELECT FROM unnest(unused[:worth_a_wait]) AS oid WHERE obj_description(oid, 'pg_class') = note);
  IF waits THEN
    EXECUTE format('COMMENT ON TABLE %s IS %L', unused[1], note);
  END IF;

  BEGIN
    PERFORM set_config('lock_timeout', wait_ms::text, true);
    EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE %s',
      keys, CASE WHEN NOT waits THEN 'NOWAIT' END);
    SET LOCAL lock_timeout = '50ms';
    FOREACH partition IN ARRAY unused LOOP
      EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
      EXECUTE format('SELECT EXISTS (SELECT FROM %s)', partition)
      INTO found_keys; -- of a late retry
      -- The size also tells of a key that the snapshot of the caller does not see.
      IF NOT found_keys AND pg_relation_size(partition) = 0 THEN
        EXECUTE format('DROP TABLE %s', partition);
      END IF;
    END LOOP;
  EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    NULL; -- the note stays
  END;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  NULL; -- another cleanup is at work
END
$$;

COMMENT ON FUNCTION idempotency_drop_partitions IS
'Part of idempotency_cleanup: drops up to 50 empty partitions of the past. If four have piled up '
'since it last waited, it waits up to wait_ms for running requests.';

-- It does nothing that its caller could not do with DROP TABLE.
GRANT EXECUTE ON FUNCTION idempotency_drop_partitions TO PUBLIC;
-- Erases what the table of keys holds about one person. Both installations have these functions.
--
-- They derive principals and keys as idempotency_open does. They never delete from principals: that
-- would cascade to the keys of running requests, and maybe to rows of the application.

CREATE FUNCTION @extschema@.idempotency_keys_of_guest(home regnamespace, guest text, headers text[])
RETURNS uuid[]
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  key_format text;
  given uuid[];
  stored uuid[];
BEGIN
  -- A service may have another format than this session. This one accepts the keys of all.
  EXECUTE format('SELECT %s.idempotency_setting(''key_format'')', home) INTO key_format;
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

  -- The libraries pass the hash of the id, and the caller may have either.
  EXECUTE format($query$
    SELECT array_agg(
      overlay(overlay(hash::text PLACING left(key, 15) FROM 1) PLACING substr(key, 20, 1) FROM 20))
    FROM unnest($1) AS id, unnest($2) AS key, %s.idempotency_key('guest', id, key) AS hash$query$,
    home)
  INTO stored
  USING ARRAY[guest, encode(sha256(convert_to(guest, 'UTF8')), 'hex')], given::text[];
  RETURN stored;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keys_of_guest IS
'Part of idempotency_erase: the keys under which these headers of a guest can be stored.';

-- A request that is running keeps what stops a concurrent retry from repeating its work:
--
--   a row in progress   until its attempt has ended, however long that takes. It has no response.
--   its steps           until none has begun for takeover_after. Only time tells a request between
--                       two steps (status 102) from one that was given up.
CREATE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = 102)', is_held);
  all_keys uuid[];
  unfinished uuid[];
  actions text[];
  parts record;
  silent_since timestamptz;
BEGIN
  -- Only these keys can go, so a request that commits its first step meanwhile loses nothing.
  EXECUTE format($query$
    SELECT array_agg(key) FILTER (WHERE $2), array_agg(key) FILTER (WHERE $2 AND %s),
      array_agg(DISTINCT action)
    FROM %s.idempotency_keys
    WHERE principal_id = $1$query$, is_unfinished, home)
  INTO all_keys, unfinished, actions
  USING principal, requests IS NULL;

  -- The parts of a request are its own key and those that its steps can have. The name of a step
  -- follows one of the spaces in its action. This statement reads no table, because Citus would
  -- then run it on a worker, which lacks the grants on our functions.
  EXECUTE format($query$
    WITH step AS (
      SELECT DISTINCT substr(action, place + 1) AS name
      FROM unnest($3) AS action, generate_series(1, length(action)) AS place
      WHERE substr(action, place, 1) = ' '
    ), part AS (
      SELECT request, request AS key FROM unnest($2) AS request
      UNION ALL
      SELECT request, %s.idempotency_key($1::text, request::text, 'step ' || name)
      FROM unnest($2) AS request, step
    )
    SELECT array_agg(request) AS requests, array_agg(key) AS keys FROM part$query$, home)
  INTO parts
  USING principal, coalesce(requests, unfinished), actions;

  EXECUTE format('SELECT $1 - %s.idempotency_setting(''takeover_after'')::interval', home)
  INTO silent_since
  USING clock_timestamp();

  -- With ANY in place of a join, it stays fast even if the statistics expect few keys.
  EXECUTE format($query$
    WITH running AS (
      SELECT unnest(array_agg(key))
      FROM unnest($3, $4) AS part (request, key)
      JOIN %1$s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($4)
      GROUP BY request
      HAVING bool_or(%2$s) AND max(created_at) > $5
    ), deleted AS (
      DELETE FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND key NOT IN (TABLE running) AND NOT %3$s
      RETURNING key
    )
    SELECT (SELECT count(*) FROM deleted), count(*) - (SELECT count(*) FROM deleted)
    FROM %1$s.idempotency_keys
    WHERE principal_id = $1 AND key = ANY ($2)$query$, home, is_unfinished, is_held)
  INTO erased, kept
  USING principal, coalesce(all_keys, parts.keys), parts.requests, parts.keys, silent_since;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase_keys IS
'Part of idempotency_erase: deletes the keys of these requests and of their steps. If requests is '
'null, it deletes all keys of the principal.';

CREATE FUNCTION @extschema@.idempotency_erase(
  user_id text, tenants text[] DEFAULT NULL, guest boolean DEFAULT false, keys text[] DEFAULT NULL)
RETURNS TABLE (tenant text, principal_id uuid, erased bigint, kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The schema of the extension can be renamed, and the name in this text stays.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  key_table regclass := home || '.idempotency_keys';
  is_uuid boolean := user_id COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  requests uuid[];
  parts text[];
  principal uuid;
BEGIN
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
      HINT = 'Call the function as a member of idempotency_app.';
  ELSIF row_security_active(key_table) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'row-level security could hide stored responses',
      DETAIL = format('The policies of idempotency_keys apply to the role %I.', CURRENT_USER),
      HINT = 'Call the function as a member of idempotency_app that owns the table, '
        'or that has BYPASSRLS.';
  END IF;

  IF guest THEN
    EXECUTE format('SELECT %s.idempotency_keys_of_guest($1, $2, $3)', home)
    INTO requests
    USING home, user_id, keys;
  ELSIF is_uuid THEN
    user_id := user_id::uuid::text;
  END IF;

  FOR tenant IN
    SELECT NULL UNION SELECT unnest(tenants) COLLATE "C" ORDER BY 1 NULLS FIRST
  LOOP
    parts := CASE WHEN guest THEN ARRAY['guests', tenant] ELSE ARRAY['user', tenant, user_id] END;
    IF is_uuid AND NOT guest AND tenant IS NULL THEN
      principal := user_id;
    ELSE
      EXECUTE format('SELECT %s.idempotency_key(VARIADIC $1)', home)
      INTO principal
      USING array_remove(parts, NULL);
    END IF;
    EXECUTE format('SELECT * FROM %s.idempotency_erase_keys($1, $2, $3)', home)
    INTO erased, kept
    USING home, principal, requests;
    principal_id := CASE WHEN NOT guest THEN principal END; -- all guests share theirs
    RETURN NEXT;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase IS
'Deletes the stored responses of a user, in these tenants and without a tenant. For a guest, pass '
'the keys that it has sent. Returns a row for each tenant. kept counts the keys of requests that '
'may be running, so call it again later. A retry of an erased request runs again.';

-- They do nothing that their caller could not do with DELETE.
GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_keys_of_guest,
  @extschema@.idempotency_erase_keys,
  @extschema@.idempotency_erase
TO PUBLIC;
