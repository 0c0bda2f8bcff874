-- From version 1.5 to 1.6. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build adds each CREATE and COMMENT that has changed. Only a DROP, and the privileges of a new
-- function, are written by hand: before and after the changes.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

COMMENT ON FUNCTION idempotency_key_of_header(text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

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
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  name regclass := home || '.idempotency_keys';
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
  -- We search backwards from now in growing steps, as the cleanup does, because an old transaction
  -- keeps the index entries of deleted keys, which take long to read.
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

  -- Citus keeps the rows in shards. The inner query cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = name) THEN
      SELECT sum(greatest(sizes[1], 0)), sum(sizes[2]), sum(sizes[3])
      INTO keys, table_bytes, index_bytes
      FROM run_command_on_shards(name, -- a worker has its own search path
        'SELECT ARRAY[reltuples::pg_catalog.int8, '
          'pg_catalog.pg_table_size(oid), pg_catalog.pg_indexes_size(oid)] '
        'FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) %L::pg_catalog.regclass',
        parallel => false) AS shard,
        CAST(shard.result AS bigint[]) AS sizes;
    END IF;
  END IF;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
  cron_database text := (SELECT setting FROM pg_settings WHERE name = 'cron.database_name');
  -- Few roles may read cron.database_name, but all may ask whether a library has defined it.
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
  -- Only a superuser can name the role of a job, and a managed server has none.
  for_role text := (
    SELECT format(', username => %L', CURRENT_USER)
    FROM pg_extension
    WHERE extname = 'pg_idempotency');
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
          '%s: SELECT cron.schedule_in_database(%L, %L, %L, %L%s);',
          coalesce(
            'Run this in the database ' || quote_ident(cron_database),
            'As an administrator, create the extension pg_cron in the database that '
              'cron.database_name names, usually postgres. Run this there'),
          'idempotency_cleanup ' || current_database(), schedule, command, current_database(),
          for_role)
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
  -- Remove an old job that is switched off or runs in another database, because cron.schedule would
  -- leave it that way.
  PERFORM cron.unschedule(jobid)
  FROM cron.job
  WHERE jobname = 'idempotency_cleanup'
  AND username = CURRENT_USER
  AND NOT (active AND database = current_database());
  RETURN cron.schedule('idempotency_cleanup', schedule, command);
END
$$;

CREATE OR REPLACE FUNCTION idempotency_maintain_partition(
  keys regclass, at timestamptz, previous uuid,
  OUT reached uuid, OUT added integer, OUT emptied integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  -- A partition holds the keys of one interval of time, because a UUIDv7 begins with its time: 48
  -- bits of milliseconds.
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
  -- Partitions are added a day ahead, because the next cleanup may be a day away. With short
  -- intervals, 24 partitions have to be enough.
  horizon bigint := moment + least(24 * 60 * 60 * 1000, 24 * length) + 2 * length;
  -- The UUIDs for the present moment, for both ends of a new partition, and for the start of the
  -- present interval.
  present uuid := bounds[1];
  new_from uuid := greatest(bounds[2], previous);
  new_to uuid := bounds[3];
  end_of_past uuid := bounds[4];
  -- If the table is published as a whole, its subscribers do not get the TRUNCATE of a partition. A
  -- key that stayed on a subscriber would stop replication when a client used that key again.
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
  begins uuid;
  wait_timeout interval;
BEGIN
  added := 0;
  emptied := 0;
  SELECT oid, nullif(left(split_part(bound, 'FROM (''', 2), 36), ''), ends
  INTO partition, begins, reached
  FROM pg_inherits
  JOIN pg_class ON oid = inhrelid,
    pg_get_expr(relpartbound, oid) AS bound,
    left(split_part(bound, 'TO (''', 2), 36) AS ends
  WHERE inhparent = keys AND ends COLLATE "C" > previous::text
  ORDER BY ends COLLATE "C"
  LIMIT 1;

  -- An interval was left out, because the default partition had a key of it. A key from a wrong
  -- clock has usually expired before its interval begins, so the gap is tried again.
  IF begins > greatest(new_from, present) THEN
    new_to := least(new_to, begins);
    partition := NULL;
    reached := NULL;
  END IF;

  IF partition IS NULL AND starts < horizon THEN
    IF default_partition IS NOT NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE key >= %L AND key < %L)',
        default_partition, new_from, new_to)
      INTO found_keys;
    END IF;
    -- If the default partition has keys of this interval, we leave them there and add no partition.
    -- Requests would have to wait while the keys move, and a statement that has waited would look
    -- for its key in the old place.
    IF found_keys THEN
      reached := new_to;
      RETURN;
    END IF;

    -- The partition is created first and then attached, because CREATE TABLE ... PARTITION OF would
    -- lock the table against requests.
    EXECUTE format(
      'CREATE TABLE %s (LIKE %s INCLUDING DEFAULTS INCLUDING CONSTRAINTS INCLUDING COMPRESSION)',
      name, keys);
    new_partition := name;

    -- Default privileges must not show the responses to a role that cannot read them in the table.
    -- Other roles keep their privileges on the partition, because pg_dump needs them.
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

    -- ATTACH locks the default partition. If overlapping requests use that partition, the cleanup's
    -- short lock_timeout is never enough, so we wait longer for a partition that is needed next.
    IF starts <= moment + length THEN
      EXECUTE format('SELECT %s.idempotency_setting(''wait_timeout'')',
        (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
      INTO wait_timeout;
      PERFORM set_config('lock_timeout',
        ceil(1000 * extract(epoch FROM least('1 second', wait_timeout / 2)))::text, true);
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

    -- TRUNCATE frees the space at once, and only requests that use this partition have to wait.
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys; -- a late retry may have added a key
    IF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
    END IF;
  END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  -- Requests or a dump are in the way, and probably block the other expired partitions too. Each
  -- try holds up requests, so leave all those partitions to the next cleanup.
  reached := CASE WHEN partition IS NOT NULL THEN greatest(reached, end_of_past) END;
WHEN check_violation THEN
  reached := new_to; -- a key of this interval has reached the default partition just now
END
$$;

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
  -- A write to a system catalog may have released its lock. Catalogs have OIDs below 16384.
  RETURN EXISTS (
    SELECT FROM pg_class
    WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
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
  -- No ON CONFLICT, because Citus would then need the privilege UPDATE too.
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_own_principals()
RETURNS regclass
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  -- If the application has made or extended the table, it is not ours: a row may be an account.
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
  OR waiting.locktype = 'transactionid' AND activity.backend_xid IS NULL) -- has not written yet
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW @extschema@.idempotency_waiting IS
'Each row is a session of this database that waits in `idempotency_begin`, with the sessions '
'that block it.';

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
  -- The migration's comment on principals says that the table is ours. We add a constraint that
  -- says the same, because it survives a changed comment and a dump without comments.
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
      NULL; -- without the constraint, the comment still says that the table is ours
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

  -- The tables get the same comments as in the migrations.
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
    UNION ALL
    -- With the extension, a table of this name is left from a switch, or is the application's.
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
      'add_own_principal(' || to_regtype(home || '.idempotency_id_from_app') || ')'])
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
  -- Citus commits in two phases only if it manages each table that the transaction has written.
  -- The inner query cannot be planned without Citus.
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    IF NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
    THEN
      RAISE WARNING 'Citus needs the extension pg_idempotency and its migration for Citus'
        USING DETAIL = format('%s is not distributed. If a handler writes to a distributed table, '
          'a retry can write a second time.', keys),
        HINT = 'Run: '
          || CASE WHEN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') THEN ''
            ELSE 'migrations/migrate extension CONNINFO, as a superuser. Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;

  -- principals looks like our table, and may have lost its comment before it got the constraint.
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

  -- Default privileges can open our tables to other roles. We only warn, because services may
  -- depend on such privileges.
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

  -- EXECUTE on the cleanup is enough to delete keys, because it runs with the owner's privileges.
  FOR stranger IN
    SELECT grantee::regrole AS name,
      string_agg(DISTINCT p.oid::regprocedure::text, ', ') AS routines
    FROM pg_proc AS p
    CROSS JOIN aclexplode(p.proacl) AS held
    JOIN pg_default_acl AS d ON d.defaclobjtype = 'f' AND d.defaclnamespace IN (0, home)
    JOIN aclexplode(d.defaclacl) AS given USING (grantee)
    WHERE p.pronamespace = home
    AND p.proname IN ('idempotency_cleanup', 'idempotency_delete_expired')
    AND grantee NOT IN (0, p.proowner)
    AND pg_has_role(nullif(grantee, 0), to_regrole('idempotency_worker'), 'MEMBER') IS NOT TRUE
    GROUP BY grantee
  LOOP
    RAISE WARNING 'default privileges let % call %', stranger.name, stranger.routines
      USING DETAIL = 'The cleanup deletes expired keys with the privileges of the table''s owner.',
      HINT = format('If that role runs the cleanup, grant it idempotency_worker. '
        'Otherwise run: REVOKE ALL ON ROUTINE %s FROM %s;', stranger.routines, stranger.name);
  END LOOP;
END
$$;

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
      -- Only a warning, because installations before 1.3 work without USAGE and must get their
      -- update.
      RAISE WARNING 'you may not grant %', missing USING HINT = hint;
    ELSE
      RAISE insufficient_privilege USING MESSAGE = 'you may not grant ' || missing, HINT = hint;
    END IF;
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_install IS
'Creates the tables in the functions'' schema, and the roles `idempotency_app` and '
'`idempotency_worker` with their privileges. You can run it again, because it adds only what is '
'missing. Returns a row per change. Example: SELECT idempotency_install();';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^([(](header|draft)[)] )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- A step goes by the label alone, because a step's row can have any action: the C++ library of
  -- 1.2 stored the action of the request there.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- All other libraries append the step's name to the action. Libraries of 1.2 pass a step's key as
  -- if it were a header, so either the stored row or the caller can be the step.
  IF action IS NOT NULL THEN
    RETURN (starts_with(stored, action || ' ')
      OR starts_with(action, regexp_replace(stored, labels, '') || ' ')) IS TRUE;
  END IF;

  -- idempotency_find_request passes no action. The row is a step if another row is its request.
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
'Internal: whether a client''s key has hit the row of a step, or a step that of a client''s key, '
'which can happen because a client can compute the key of a step.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_take_draft(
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
    -- The body goes into the draft as a string, so that the JSON null differs from no body.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_take_draft IS
'Internal: deletes a draft with this key and another fingerprint, and returns that draft.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_form(
  keys regclass, principal uuid, id uuid, status integer, by_script boolean, has_effect boolean,
  replaced_draft text)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A request without an effect, such as a validation, can come between the two clicks of a double
  -- click. The second click has to replay, so we bring back the draft that this request replaced.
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
  -- The key stays usable if a script has sent the form, because the person still sees that form, or
  -- if the request had no effect.
  ELSIF status < 300 AND (by_script OR NOT has_effect) THEN
    EXECUTE format($query$
      UPDATE %s
      SET action = '(draft) ' || action
      WHERE principal_id = $1 AND key = $2$query$, keys)
    USING principal, id;
  END IF;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_meet_attempt(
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
    RETURN; -- the attempt has ended just now, or the row is not that of an attempt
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

  -- Any request can take over from an attempt that has failed. Only a request with own commits
  -- takes over from a silent attempt, or from its own claim whose reply was lost.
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_attempt(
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
  -- The handler may have hidden a temporary error behind any status, as GraphQL does.
  had_temporary_error boolean := response @? '$.sqlstates[*] ? (
    @ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")';
  of_key text := 'principal_id = $1 AND key = $2';
  is_marked boolean := has_mark OR response @> '{"has_effect": true}' OR claim ? 'has_steps';
  was_refused boolean := response @> '{"sqlstates": ["IK008"]}'; -- a mark has failed
  is_stored boolean;
  is_deleted boolean;
  expiry timestamptz;
  verdict text;
BEGIN
  IF has_mark IS NULL THEN
    EXECUTE format(
      'SELECT state = ''completed'' FROM %s WHERE %s AND created_at = $3', keys, of_key)
    INTO is_stored
    USING principal, id, (claim ->> 'created_at')::timestamptz;
    -- If the handler has deleted its user, the key was deleted too, and no retry has taken over.
    IF is_stored IS NULL AND NOT was_refused THEN
      EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)',
        (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
      INTO is_deleted
      USING keys, principal;
    END IF;
    RETURN CASE
      WHEN is_stored THEN 'stored_before'
      WHEN is_temporary OR is_deleted THEN 'send'
      WHEN status < 400 THEN 'replaced'
      ELSE 'watch'
    END;
  END IF;

  verdict := CASE
    WHEN is_temporary THEN 'free'
    WHEN is_marked AND status < 500 AND can_be_stored THEN 'store'
    WHEN is_marked THEN 'send'
    WHEN was_refused AND status < 400 THEN 'replaced'
    WHEN was_refused OR had_temporary_error OR status >= 500 THEN 'watch'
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unknown_outcomes()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, created_at timestamptz, first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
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
'Lists the keys whose handler committed a write and then failed or went silent, so their retries '
'get `outcome_unknown`. `first_status` is null if there was no response. Reads the whole table. '
'Example: SELECT key, action FROM idempotency_unknown_outcomes();';

COMMENT ON FUNCTION @extschema@.idempotency_release IS
'Frees a key that `idempotency_unknown_outcomes` lists. Its retry then runs the handler again, '
'so undo the first request''s writes beforehand. Returns false for any other key. '
'Example: see docs/own-commits.md.';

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

  -- to_regclass would raise an error for a schema that the role of the handler cannot use.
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

  -- An index, a TOAST table, a sequence or a view is locked along with the table that gets the row.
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

  -- A change of a catalog, as by GRANT, keeps no lock, so we read the statistics counters. They can
  -- include the session's transactions of the last seconds, which at worst causes a needless mark.
  RETURN current_setting('track_counts')::boolean AND NOT EXISTS (
    SELECT FROM pg_class
    WHERE oid < first_user_object AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid)
      + pg_stat_get_xact_tuples_updated(oid)
      + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_wrote_only IS
'Internal: whether this transaction has written to some of these tables, and to nothing else.';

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
  IF status > 0 THEN -- plain JSON has no place for cookies, so store the whole response instead
    body := jsonb_strip_nulls(jsonb_build_object('headers', headers, 'body', body::text));
  END IF;
  EXECUTE format('UPDATE %s SET response_status = $3, response_body = $4 WHERE %s', keys, of_key)
  USING principal, id, -abs(status), jsonb_build_object('cookies', response -> 'cookies') || body;
END
$$;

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

    -- Both pg_trigger and pg_locks can find the written tables, so we read the cheaper one.
    -- pg_trigger grows with the schema. pg_locks grows with the other transactions, and makes them
    -- wait.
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

    -- The plans of the next two queries are kept for the session, so they have to use indexes even
    -- while the catalogs are small.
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

    -- In SET CONSTRAINTS, a name stands for all constraints of that name in its schema, and for
    -- those of the partitions. So we look for the topmost constraint, which also checks a row that
    -- moves to another partition.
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
    -- If constraints of one name have different modes, no command can restore those modes, but a
    -- rollback can. Their checks are then due again, at the latest at the real commit.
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_statement(every boolean DEFAULT false)
RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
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
  -- The handler can switch to a role that may not call the procedure. Every role may read the
  -- procedure's source, so such a role runs that source in a DO block.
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
'Returns a statement that does the work of `idempotency_check_deferred`, and that every role may '
'run. A library fetches the statement once, and sends it where a handler would have committed. '
'Example: SELECT idempotency_check_statement();';

CREATE OR REPLACE FUNCTION idempotency_drop_partitions(keys regclass, wait_ms integer DEFAULT 0)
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
      INTO found_keys; -- a late retry may have added a key
      -- The size also reveals a key that the caller's snapshot does not see.
      IF NOT found_keys AND pg_relation_size(partition) = 0 THEN
        EXECUTE format('DROP TABLE %s', partition);
      END IF;
    END LOOP;
  EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    NULL; -- the comment on the newest partition stays, and delays the next wait
  END;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  NULL; -- another cleanup is at work
END
$$;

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
  -- A service may use another key_format than this session, so use text, which accepts every key.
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

  -- The libraries pass the hash of a guest's id. The caller may have the id or the hash, so try
  -- both.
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = 102)', is_held);
  all_keys uuid[];
  actions text[];
  candidates record;
  steps record;
  -- The parts of a request are its own key and the keys of its steps. These two arrays are the
  -- columns of one list of parts.
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
BEGIN
  -- Only the keys that exist now are deleted, so a request that commits its first step meanwhile
  -- loses nothing.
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

  -- Finds the steps of each request. A step's key is a hash of the step's name, with UUID version
  -- 8, and that name follows one of the spaces in the action. All guests share one principal, so
  -- there can be many actions to try.
  FOR actions IN EXECUTE format($query$
    SELECT array_agg(action)
    FROM (
      SELECT action, row_number() OVER () * $2 / 10000 AS batch
      FROM %s.idempotency_keys
      WHERE principal_id = $1 AND substr(key::text, 15, 1) = '8' AND $2 > 0
      GROUP BY action) AS numbered
    GROUP BY batch$query$, home)
    USING principal, cardinality(requests)
  LOOP
    -- This statement reads no table, because Citus would then run it on a worker, which lacks the
    -- grants on our functions.
    EXECUTE format($query$
      WITH step AS (
        SELECT DISTINCT substr(action, place + 1) AS name
        FROM unnest($3) AS action, generate_series(1, length(action)) AS place
        WHERE substr(action, place, 1) = ' '
      )
      SELECT array_agg(request) AS requests,
        array_agg(%s.idempotency_key($1::text, request::text, 'step ' || name)) AS keys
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

  EXECUTE format('SELECT $1 - %s.idempotency_setting(''takeover_after'')::interval', home)
  INTO silent_since
  USING clock_timestamp();

  -- ANY in place of a join keeps this statement fast even if the statistics expect few keys.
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
  USING principal, coalesce(all_keys, part_keys), part_requests, part_keys, silent_since;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase(
  user_id text, tenants text[] DEFAULT NULL, guest boolean DEFAULT false, keys text[] DEFAULT NULL)
RETURNS TABLE (tenant text, principal_id uuid, erased bigint, kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- The extension's schema can be renamed, so ask the catalog before using the name in this text.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  key_table regclass := home || '.idempotency_keys';
  is_uuid boolean := user_id COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  requests uuid[];
  parts text[];
  principal uuid;
  has_policies boolean := row_security_active(key_table);
  earlier_principal text := current_setting('app.principal', true);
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
  ELSIF has_policies AND NOT (
    -- The table's owner could switch the policies off, so we let it pose as each principal. It then
    -- sees all keys of that principal if one policy asks only for app.principal, and no other
    -- policy hides rows.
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
      HINT = 'Call the function as a member of idempotency_app that has BYPASSRLS, or that owns '
        'the table. If the policies are forced, one has to show the keys of app.principal.';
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
    PERFORM set_config('app.principal', principal::text, true) WHERE has_policies;
    EXECUTE format('SELECT * FROM %s.idempotency_erase_keys($1, $2, $3)', home)
    INTO erased, kept
    USING home, principal, requests;
    principal_id := CASE WHEN NOT guest THEN principal END; -- all guests share one principal
    RETURN NEXT;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true) WHERE has_policies;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase IS
'Deletes a user''s stored responses, both in `tenants` and without a tenant, so their retries '
'run again. For a guest, pass the `keys` that it sent. Returns a row per tenant. Requests that '
'may be running are counted in `kept`, so erase them later. '
'Example: SELECT erased, kept FROM idempotency_erase(''4711'', ARRAY[''acme'']);';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_principal_is_deleted(keys regclass, principal uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The caller may not be able to read principals, so a trial INSERT asks the foreign key instead.
  EXECUTE format($query$
    INSERT INTO %s (principal_id, key, action, request_sha256, expires_at)
    VALUES ($1, $2, '', '', '-infinity')$query$, keys)
  USING principal, gen_random_uuid();
  RAISE SQLSTATE 'IK000'; -- rolls the trial back
EXCEPTION
  WHEN foreign_key_violation THEN RETURN true;
  WHEN OTHERS THEN RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_begin(
  uuid, uuid, text, bytea, interval, timestamptz) IS
'Claims a key for this transaction. `outcome` is `started` (run the operation, then call '
'`idempotency_complete`), `replay` (send the stored response), `reuse` (the key belongs to '
'another request) or `in_progress`. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_complete(uuid, uuid, integer, jsonb, uuid) IS
'Stores the final response of a key that this transaction started: a success, or a final error '
'after you rolled the operation back to a savepoint. Returns the stored body. Send that body, so '
'that retries match. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_save_final(
  uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) IS
'Stores a final error after you rolled back the whole transaction. Send the response that the '
'function returns, because another request with the key may have been faster. '
'Example: see README.md.';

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
'error''s detail is a JSON object, roll back and send the response in it. '
'Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_request(
  uuid, text, integer, text, boolean, uuid, text) IS
'Ends an HTTP request with your JSON response. If `status` is an error, roll back to a savepoint '
'first. Commit if `stored` is true, and otherwise roll back. Then send the returned `headers` '
'and `body`. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_with_headers(
  uuid, text, integer, text, boolean, uuid, text, json) IS
'Like `idempotency_end_request`, but also for pages, redirects and plain text. Pass your '
'response''s `headers`, such as its `Content-Type`. A retry gets the same status, headers and '
'body. Example: see client/examples/recipes/postgrest.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_find_request(
  uuid, text, bytea, text, text, timestamptz) IS
'Looks a key up like `idempotency_begin_request`, but neither claims nor waits, so it works on a '
'standby. A null `status` means that no response is committed: the request is unknown or still '
'running. Without `request_sha256`, any request with the key matches. '
'Example: SELECT status, body FROM idempotency_find_request(idempotency_key(''partner''), '
'''01890a5d-ac96-7b7c-8f89-37c3d0a6c001'');';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, bytea) IS
'With a `bytea` body: hashes a request for `request_sha256`. The hash covers the method in upper '
'case, the path as sent without its query, and the body as canonical JSON (RFC 8785). A body '
'without a canonical form is hashed unchanged. '
'Example: SELECT idempotency_fingerprint(''PUT'', ''/logo'', decode(''ffd8'', ''hex''));';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, text) IS
'With a `text` body or none: the same hash, of the body in UTF-8. '
'Example: SELECT idempotency_fingerprint(''POST'', ''/orders'', ''{"sku": "A-1"}'');';

COMMENT ON FUNCTION @extschema@.idempotency_configure(text, text) IS
'Stores a setting for this database, or resets it if `value` is null. The change applies to this '
'session and new ones, so reconnect your services. You must own the database, or the SQL-only '
'installation. Example: SELECT idempotency_configure(''key_ttl'', ''2 days'');';

COMMENT ON FUNCTION @extschema@.idempotency_setting(text) IS
'Returns a setting as the functions use it, or raises an error if its value is invalid. '
'Example: SELECT idempotency_setting(''key_ttl'')::interval;';

COMMENT ON PROCEDURE @extschema@.idempotency_cleanup(integer) IS
'Deletes expired keys in batches, and commits after each batch. If the table is partitioned, the '
'extension also adds partitions and empties expired ones. Runs with the privileges of the '
'table''s owner. Example: CALL idempotency_cleanup(batch_size => 500);';

COMMENT ON FUNCTION @extschema@.idempotency_schedule_cleanup() IS
'Schedules the cleanup with pg_cron, every `idempotency.cleanup_interval`, and returns the '
'job''s id. `cron.unschedule(''idempotency_cleanup'')` removes the job. '
'Example: see docs/operating.md.';

COMMENT ON FUNCTION @extschema@.idempotency_stats() IS
'Reports the table''s size and its number of keys, as estimated by the last `ANALYZE`. `expired` '
'is counted up to 10,000, and `earliest_expiry` is when the oldest expired key expired. '
'Example: SELECT keys, expired FROM idempotency_stats();';


GRANT EXECUTE ON FUNCTION @extschema@.idempotency_wrote_only TO PUBLIC;
