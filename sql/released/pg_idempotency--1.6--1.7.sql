-- From version 1.6 to 1.7. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build replaces the marker line below with each CREATE and COMMENT that has changed. Write
-- only two things by hand: a DROP before the marker, and the privileges of a new function after it.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

COMMENT ON FUNCTION idempotency_key_of_header(text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid under '
'this session''s `key_format`, so use `idempotency_lookup` to find a request. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

CREATE OR REPLACE FUNCTION idempotency_lookup(
  user_id text, key text, tenant text DEFAULT NULL, guest boolean DEFAULT false)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_lookup';

CREATE OR REPLACE FUNCTION idempotency_open_cases()
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_open_cases';

CREATE OR REPLACE FUNCTION idempotency_stored_secrets(sample integer DEFAULT 20000)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_stored_secrets';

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
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  command text := format('CALL %s.idempotency_cleanup(NULL::integer)', home);
  cron_version text := (SELECT extversion FROM pg_extension WHERE extname = 'pg_cron');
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
  -- The hint of an error below shows how to call cron.schedule_in_database. Only a superuser may
  -- pass its argument username. Users of the extension have access to a superuser, but users of the
  -- SQL-only installation often do not. So the hint has that argument only with the extension.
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
  -- Partitions are added a day ahead, because the next cleanup may be a day away. But we look at
  -- most 24 intervals ahead, so that a short partition_interval does not create too many
  -- partitions.
  horizon bigint := moment + least(24 * 60 * 60 * 1000, 24 * length) + 2 * length;
  -- A UUIDv7 begins with a timestamp, so a time can be written as the lowest UUID of that time.
  -- present is now. new_from and new_to are the bounds of a new partition. end_of_past is where the
  -- past intervals end and the present interval begins.
  present uuid := bounds[1];
  new_from uuid := greatest(bounds[2], previous);
  new_to uuid := bounds[3];
  end_of_past uuid := bounds[4];
  -- With publish_via_partition_root, subscribers do not get the TRUNCATE of a partition. A key that
  -- stayed on a subscriber would stop replication when a client used that key again. So in a
  -- published table, every key counts as needed, and we truncate no partition that has keys.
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

  -- There is a gap before the next partition: an earlier cleanup skipped an interval, because the
  -- default partition had a key in that interval. Such a key comes from a client with a wrong
  -- clock, and has usually expired before the interval begins, so we try again to fill the gap.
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

    -- Default privileges may open the new partition to a role that cannot read idempotency_keys.
    -- That role could then read responses, so we revoke its privileges. A role that can read
    -- idempotency_keys keeps its privileges on the partition, because pg_dump needs to read there.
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

    -- ATTACH locks the default partition. If requests use the default partition without a pause,
    -- the cleanup's short lock_timeout always runs out. So we wait longer if the new partition is
    -- for the present or the next interval.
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
    -- Check again under the lock. A key goes to the partition of the time in its UUID, so a retry
    -- with an old key may have just added a row.
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys;
    IF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
    END IF;
  END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  -- We did not get a lock, because requests or a dump are in the way. They probably block the other
  -- expired partitions too, and each wait for a lock holds up requests. So we leave emptying those
  -- partitions to the next cleanup.
  reached := CASE WHEN partition IS NOT NULL THEN greatest(reached, end_of_past) END;
WHEN check_violation THEN
  reached := new_to;
    -- ATTACH has failed, because a key of this interval was just inserted into the default
    -- partition. So we skip the interval.
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
AS $$
BEGIN
  -- A write leaves a lock on its table until the commit or rollback, so we look for such locks.
  -- Every mode counts as a write except AccessShareLock (SELECT) and RowShareLock (SELECT FOR
  -- UPDATE).
  --
  -- On the table of keys, only RowShareLock counts, because the libraries of version 1.2 report the
  -- effect of a step by locking the step's row. A write lock there proves nothing, because our own
  -- claim has taken it.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
  AND (mode = 'RowShareLock') = (coalesce(pg_partition_root(relation), relation) = keys)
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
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
  -- Returns the table principals, or null if the application has created it or added columns. In
  -- such a table a row may be a user's account, so we must not add rows with the owner's
  -- privileges.
  SELECT confrelid
  FROM
    coalesce(
      (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
      to_regnamespace('@extschema@')) AS home,
    to_regclass(home::regnamespace || '.principals') AS principals,
    pg_constraint
  WHERE conrelid = to_regclass(home::regnamespace || '.idempotency_keys') AND confrelid = principals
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
          'its own: run migrations/migrate up --schema idempotency. If you have created the '
          'extension, drop it first.';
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
          USING DETAIL = 'Only the owner of the table can use the functions.',
          HINT = format('If another role needs them, let an administrator run CREATE ROLE %I '
            'NOLOGIN; and then install again.', role);
    END;
  END LOOP;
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
      'add_own_principal(' || to_regtype(home || '.idempotency_id_from_app') || ')'])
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
'Internal: lists the privileges that idempotency_app, idempotency_worker and pg_monitor lack.';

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
          || CASE WHEN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency') THEN ''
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

  -- Also warn if default privileges let other roles execute the cleanup. That privilege is enough
  -- to delete keys, because the cleanup runs with the privileges of the table's owner.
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
  PERFORM pg_advisory_xact_lock(7236844159040310118); -- concurrent installations run one at a time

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
      NULL;
        -- A GRANT that is not allowed can raise this error or only warn. So we ignore the error,
        -- and the next statement checks whether the privilege is still missing.
    END;
    EXECUTE format('SELECT $2 IN (%s)', missing_grants) INTO is_refused USING home, missing;
    IF NOT is_refused THEN
      RETURN NEXT 'granted ' || missing;
    ELSIF missing LIKE 'USAGE %' THEN
      -- Missing USAGE on the schema is only a warning, because installations before 1.3 work
      -- without that privilege, and their update must not fail.
      RAISE WARNING 'you may not grant %', missing USING HINT = hint;
    ELSE
      RAISE insufficient_privilege USING MESSAGE = 'you may not grant ' || missing, HINT = hint;
    END IF;
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^([(](header|draft|settled)[)] )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- We are called for a step. A client can compute a step's key and send it as its own key, so the
  -- stored row may be a client's. Such a row has a label, such as "(header) ", before its action.
  -- We cannot tell by comparing actions, because the C++ library of 1.2 gave a step the same action
  -- as its request.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- We are called for a key from a header. The stored row is a step if its action extends the given
  -- action: "POST /orders charge" is the step "charge" of "POST /orders". (The C++ library of 1.2
  -- did not append the step's name.) We also test the reverse, because libraries of 1.2 pass the
  -- key of a step as if it came from a header.
  IF action IS NOT NULL THEN
    RETURN (starts_with(stored, action || ' ')
      OR starts_with(action, regexp_replace(stored, labels, '') || ' ')) IS TRUE;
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
    -- The body goes into the draft as a string. Otherwise a body that is the JSON value null and a
    -- missing body (SQL NULL) would look the same.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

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

  -- The attempt has no mark. If its handler has responded (first_status is set), any request can
  -- take the key over. Otherwise the caller has to use own commits, and one of two things must
  -- hold: the attempt is older than takeover_after, or the caller is that same attempt, and repeats
  -- its claim because the reply was lost.
  IF first_status IS NULL AND (attempt IS NULL OR NOT is_silent AND attempt <> holder.attempt) THEN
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

COMMENT ON FUNCTION @extschema@.idempotency_pace_retry IS
'Internal: says whether a retry may wait for a running attempt, and when its client should come '
'back.';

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
  -- We check the SQLSTATEs whatever the status is, because a handler can report a temporary error
  -- of the database even with a 200, as GraphQL does.
  had_temporary_error boolean := response @? '$.sqlstates[*] ? (
    @ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")';
  of_key text := 'principal_id = $1 AND key = $2';
  is_marked boolean := has_mark OR response @> '{"has_effect": true}' OR claim ? 'has_steps';
  was_refused boolean := response @> '{"sqlstates": ["IK008"]}'; -- idempotency_mark has failed
  has_lost_mark boolean :=
    response @> '{"marked": true}' AND has_mark IS NOT TRUE AND NOT is_temporary;
  is_stored boolean;
  is_settled boolean;
  is_deleted boolean;
  times jsonb;
  expiry timestamptz;
  verdict text;
BEGIN
  IF has_mark IS NULL THEN
    EXECUTE format($query$
      SELECT state = 'completed', starts_with(action, '(settled) ')
      FROM %s
      WHERE %s AND created_at = $3$query$, keys, of_key)
    INTO is_stored, is_settled
    USING principal, id, (claim ->> 'created_at')::timestamptz;
    IF is_settled THEN
      -- An operator took this attempt for dead, and has stored a response with idempotency_resolve.
      -- The client must get the operator's response, so we make it retry.
      RETURN CASE WHEN status < 500 THEN 'replaced' ELSE 'watch' END;
    ELSIF is_stored THEN
      RETURN 'stored_before';
    END IF;
  END IF;

  IF has_lost_mark THEN
    EXECUTE format('SELECT %s.idempotency_end_lost_attempt($1, $2, $3)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    INTO verdict
    USING keys, claim, response;
    IF verdict <> 'free' OR has_mark IS NULL THEN
      RETURN CASE
        WHEN verdict = 'deleted' THEN 'send'
        WHEN status >= 500 THEN 'watch'
        WHEN verdict = 'unknown' THEN 'unknown'
        ELSE 'replaced'
      END;
    END IF;
  ELSIF has_mark IS NULL THEN
    -- The attempt's row is gone. Usually a retry has taken the key over. But the row also
    -- disappears if the handler deletes its own principal. In that case we send the handler's
    -- response as usual.
    IF is_stored IS NULL AND NOT was_refused THEN
      EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)',
        (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
      INTO is_deleted
      USING keys, principal;
    END IF;
    RETURN CASE
      WHEN is_temporary OR is_deleted THEN 'send'
      WHEN status < 400 THEN 'replaced'
      ELSE 'watch'
    END;
  END IF;

  verdict := CASE
    WHEN is_temporary OR has_lost_mark THEN 'free'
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
    IF is_marked THEN
      -- The SELECT is separate, because Citus refuses casts to timestamptz in an UPDATE.
      EXECUTE format('SELECT response_body FROM %s WHERE %s', keys, of_key)
      INTO times
      USING principal, id;
      expiry := times ->> 'keep_until';
      IF status < 500 THEN
        -- keep_until is the late expiry that gives an operator time to resolve an unknown outcome.
        -- This outcome is known, so the row expires with its ttl, but not within the next 24 hours.
        expiry := least(expiry, greatest((times ->> 'expires_at')::timestamptz,
          clock_timestamp() + interval '24 hours'));
      END IF;
    ELSE
      -- Without a mark, a retry may take the key over. The row stays for takeover_after, so that a
      -- late write of the handler can still mark it.
      expiry := clock_timestamp() + make_interval(secs => (claim ->> 'takeover_seconds')::integer);
    END IF;
    EXECUTE format($query$
      UPDATE %s
      SET response_status = CASE WHEN $3 THEN 101 ELSE 100 END,
        response_body = response_body || jsonb_build_object('first_status', $4),
        expires_at = $5
      WHERE %s$query$, keys, of_key)
    USING principal, id, is_marked, status, expiry;
    RETURN verdict;
  ELSIF claim ? 'replaced_draft' AND NOT is_marked THEN
    EXECUTE format('SELECT %s.idempotency_end_form($1, $2, $3, $4, false, false, $5)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    USING keys, principal, id, status, claim ->> 'replaced_draft';
  ELSE
    EXECUTE format('DELETE FROM %s WHERE %s', keys, of_key) USING principal, id;
  END IF;
  RETURN CASE
    WHEN NOT has_lost_mark THEN 'send'
    WHEN status >= 500 THEN 'watch'
    ELSE 'replaced'
  END;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_lost_attempt(keys regclass, claim jsonb, response jsonb)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  claimed_at timestamptz := claim ->> 'created_at';
  claimed_by xid8 := claim ->> 'xid';
  is_single_commit boolean := response @> '{"single_commit": true}'
    AND NOT response @> '{"has_effect": true}' AND NOT claim ? 'has_steps';
  has_no_principal boolean;
  ttl interval;
  unknown_outcome_ttl interval;
  expiry timestamptz;
  keep_until timestamptz;
  body jsonb;
  is_ours boolean;
BEGIN
  EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)', home)
  INTO has_no_principal
  USING keys, principal;
  -- The principal is missing because the handler has deleted it, or because a failover has lost it.
  -- A failover would also have lost the claim. So if the claim's transaction is still committed,
  -- the handler has deleted the principal.
  IF has_no_principal AND NOT is_single_commit
    AND claimed_by < pg_snapshot_xmax(pg_current_snapshot())
  THEN
    IF pg_xact_status(claimed_by) = 'committed' THEN
      RETURN 'deleted';
    END IF;
  END IF;

  RAISE WARNING 'the idempotency key of a request has lost its mark' USING
    DETAIL = format('The request with the key %s of the principal %s has committed, '
      'but its key was deleted, or a crash or a failover has lost that commit.', id, principal),
    HINT = 'To lose no commit, leave synchronous_commit on, and use a synchronous standby.';
  IF has_no_principal THEN
    RETURN 'unknown'; -- the foreign key allows no row for a missing principal, so store nothing
  ELSIF is_single_commit THEN
    RETURN 'free';
  END IF;

  EXECUTE format($query$
    SELECT coalesce($1, %1$s.idempotency_setting('key_ttl')),
      %1$s.idempotency_setting('unknown_outcome_ttl')$query$, home)
  INTO ttl, unknown_outcome_ttl
  USING claim ->> 'ttl';
  expiry := (claimed_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
  keep_until := greatest(expiry, claimed_at + make_interval(
    secs => (claim ->> 'takeover_seconds')::integer + extract(epoch FROM unknown_outcome_ttl)));
  body := jsonb_build_object('first_status', 500, 'keep_until', keep_until, 'expires_at', expiry);

  -- Store the key as an unknown outcome, which is a marked row (status 101). The row gets a new
  -- attempt id, or a repeated idempotency_close would think that this attempt still had its mark.
  --
  -- We also overwrite an unmarked row, even if a retry has claimed it meanwhile. That retry then
  -- fails at its mark, before its write commits. Before version 1.7, the claim did not include the
  -- action and the fingerprint, so we use placeholders if they are missing.
  EXECUTE format($query$
    INSERT INTO %s AS k (principal_id, key, action, request_sha256, response_status, response_body,
      resource_id, created_at, expires_at)
    VALUES ($1, $2, $3, $4, 101, $5, $6, $7, $8)
    ON CONFLICT (principal_id, key) DO UPDATE
    SET response_status = 101, response_body = $5, resource_id = $6, created_at = $7,
      expires_at = $8
    WHERE k.state = 'in_progress' AND k.response_status = 100$query$, keys)
  USING principal, id, coalesce(claim ->> 'action', '(unknown)'),
    decode(coalesce(claim ->> 'fingerprint', repeat('0', 64)), 'hex'),
    body, gen_random_uuid(), claimed_at, keep_until;
  EXECUTE format('SELECT created_at = $3 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO is_ours
  USING principal, id, claimed_at;
  RETURN CASE WHEN is_ours THEN 'unknown' ELSE 'replaced' END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_lost_attempt IS
'Internal: decides what becomes of the key of an attempt whose committed mark is gone.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_unknown_outcomes()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, created_at timestamptz, first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  silent_since timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  RETURN QUERY EXECUTE format($query$
    SELECT principal_id, key, action, created_at, first_status
    FROM %s.idempotency_keys, CAST(response_body ->> 'first_status' AS integer) AS first_status
    WHERE state = 'in_progress' AND response_status = 101
    AND coalesce(first_status >= 500, created_at <= $1)
    ORDER BY created_at$query$, home)
  USING silent_since;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_silent_since()
RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN pg_catalog.timezone('UTC', pg_catalog.timezone('UTC', pg_catalog.clock_timestamp())
  OPERATOR(pg_catalog.-) @extschema@.idempotency_setting('takeover_after')::pg_catalog.interval);

COMMENT ON FUNCTION @extschema@.idempotency_silent_since IS
'Internal: an attempt that began at this time or earlier no longer counts as running.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_count_open_cases(keys regclass, silent_since timestamptz)
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), min(expires_at)
    FROM %s
    WHERE response_status = 101 AND state = 'in_progress'
    AND coalesce((response_body ->> 'first_status')::integer >= 500, created_at <= $1)$query$, keys)
  USING silent_since, clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_count_open_cases IS
'Internal: the part of idempotency_open_cases that both installations share.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_release(principal_id uuid, key uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  earlier_principal text := current_setting('app.principal', true);
  silent_since timestamptz;
  deleted bigint;
BEGIN
  PERFORM set_config('app.principal', principal_id::text, true); -- for row-level security
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  EXECUTE format($query$
    DELETE FROM %s.idempotency_keys
    WHERE principal_id = $1 AND key = $2 AND state = 'in_progress' AND response_status = 101
    AND coalesce((response_body ->> 'first_status')::integer >= 500, created_at <= $3)$query$, home)
  USING principal_id, key, silent_since;
  GET DIAGNOSTICS deleted = ROW_COUNT;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN deleted > 0;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_release IS
'Frees a key whose outcome is unknown. Its retry then runs the handler again, so undo the first '
'request''s writes beforehand. Returns false for any other key. Example: see docs/production.md.';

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

COMMENT ON FUNCTION @extschema@.idempotency_stored_form IS
'Internal: checks the response that an operator has given to idempotency_resolve.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_resolve(
  principal_id uuid, key uuid, status integer, body jsonb DEFAULT NULL, headers jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  earlier_principal text := current_setting('app.principal', true);
  silent_since timestamptz;
  response record;
  held record;
  refusal text;
BEGIN
  EXECUTE format('SELECT * FROM %s.idempotency_stored_form($1, $2, $3)', home)
  INTO response
  USING status, body, headers;
  IF body ->> 'id' COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
    resource_id := coalesce(resource_id, (body ->> 'id')::uuid);
  END IF;

  PERFORM set_config('app.principal', principal_id::text, true); -- for row-level security
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  -- Lock the key's row. idempotency_close, idempotency_release and another idempotency_resolve need
  -- the same lock, so whichever comes first decides what becomes of the key.
  EXECUTE format($query$
    SELECT state, response_status, action, created_at, expires_at,
      CASE state WHEN 'in_progress' THEN response_body ->> 'first_status' END AS first_status,
      CASE state WHEN 'in_progress' THEN response_body ->> 'expires_at' END AS end_of_ttl
    FROM %s.idempotency_keys
    WHERE principal_id = $1 AND key = $2
    FOR UPDATE$query$, home)
  INTO held
  USING principal_id, key;
  refusal := CASE
    WHEN held.state IS NULL THEN 'There is no such key. It may have expired, or been released.'
    WHEN starts_with(held.action, '(settled) ') THEN 'The key has been settled already.'
    WHEN held.response_status = 102 THEN 'Its request runs in steps, which a retry finishes.'
    WHEN held.state = 'completed' OR held.first_status::integer < 500 AND held.response_status = 101
    THEN 'Its request has finished.'
    WHEN held.first_status IS NULL AND held.created_at > silent_since
    THEN 'Its request may still be running, until idempotency.takeover_after has passed.'
    WHEN held.response_status IS DISTINCT FROM 101
    THEN 'Its request has committed nothing, so a retry runs it.'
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
    greatest(held.expires_at, clock_timestamp()
      + make_interval(secs => extract(epoch FROM held.end_of_ttl::timestamptz - held.created_at)));
  PERFORM set_config('app.principal', earlier_principal, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_resolve IS
'Stores a response for a key whose outcome is unknown, so that its retries get that response. '
'Raises 55000 for any other key. For a body that is not JSON, pass a JSON string, and its '
'`Content-Type` in `headers`. Example: see docs/production.md.';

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
  given text := btrim(header, E' \t\r\n');
  is_uuid boolean := user_id COLLATE "C" ~* a_uuid;
  key uuid;
  id text;
  derived uuid;
  principals uuid[];
  stored_keys uuid[];
  earlier_principal text := current_setting('app.principal', true);
  found record;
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

  tenant := nullif(tenant, '');
  IF guest THEN
    EXECUTE derive INTO principal_id USING ARRAY['guests', tenant];
    principals := ARRAY[principal_id];
    -- The libraries pass the hash of a guest's id. The caller may have the id or the hash.
    FOREACH id IN ARRAY ARRAY[encode(sha256(convert_to(user_id, 'UTF8')), 'hex'), user_id] LOOP
      EXECUTE derive INTO derived USING ARRAY['guest', id, key::text];
      stored_keys := stored_keys || overlay(overlay(derived::text
        PLACING left(key::text, 15) FROM 1) PLACING substr(key::text, 20, 1) FROM 20)::uuid;
    END LOOP;
  ELSE
    EXECUTE derive INTO derived
    USING ARRAY['user', tenant, CASE WHEN is_uuid THEN user_id::uuid::text ELSE user_id END];
    -- A user id that is a UUID is usually the principal itself. But an application may hash every
    -- user id into a principal, so we try both.
    principals := CASE
      WHEN is_uuid AND tenant IS NULL THEN ARRAY[user_id::uuid, derived]
      ELSE ARRAY[derived]
    END;
    stored_keys := ARRAY[key];
  END IF;

  FOREACH principal_id IN ARRAY principals LOOP
    PERFORM set_config('app.principal', principal_id::text, true); -- for row-level security
    EXECUTE format($query$
      SELECT key::uuid, action::text, created_at::timestamptz, state = 'completed' AS is_completed,
        response_status::integer, resource_id::uuid,
        CASE state WHEN 'in_progress' THEN (response_body ->> 'first_status')::integer END
          AS first_status
      FROM %s
      WHERE principal_id = $1 AND key = ANY ($2)$query$, keys)
    INTO found
    USING principal_id, stored_keys;
    EXIT WHEN found.key IS NOT NULL;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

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
  ELSIF found.response_status = 101 AND found.first_status < 500 THEN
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

COMMENT ON FUNCTION @extschema@.idempotency_read_request IS
'Internal: the part of idempotency_lookup that both installations share.';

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
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  -- Maps each reason that we report to a pattern for the text of a response. Case is ignored.
  signs constant jsonb := jsonb_build_object(
    'a member or header whose name suggests a secret',
      '"[\w-]*(token|secret|passw|passphrase|api.?key|private.?key|credential|jwt|invit'
      '|recovery.?code|backup.?code)[\w-]*": *(\[\s*)?"[^"]',
    'a JSON Web Token', 'eyJ[\w-]{8,}\.[\w-]{8,}\.',
    'a password hash',
      '\$(2[aby]|[56y]|argon2|scrypt|bcrypt|pbkdf2)[\w-]*\$|pbkdf2[_:]sha|scrypt:\d',
    'a private key', '-----BEGIN [A-Z ]*PRIVATE KEY',
    'the key of a known service', '\m([sr]k_(live|test)_|whsec_|gh[pousr]_|xox[bp]-|AKIA)\w{12}',
    'a link with a credential',
      'otpauth://|://[^/\s:"]+:[^/\s@"]+@|[?&][\w-]*(token|signature|secret|key)=[^&"\s]{12}');
  telling_name constant text :=
    'token|secret|passw|credential|\mkeys?\M|api.?key|invit|export|backup|config';
  a_file constant text := 'attachment|csv|zip|pdf|octet-stream|spreadsheet';
  chosen record;
  stored record;
  actions text[];
  reasons text[];
  found text[];
  read bigint := 0;
BEGIN
  IF (sample > 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'sample must be positive',
      DETAIL = 'It is the number of recent keys among which the function looks.',
      HINT = 'Leave it out to use 20,000.';
  END IF;

  FOR chosen IN EXECUTE format($query$
    SELECT principal_id, key, route
    FROM (
      SELECT principal_id, key, route,
        row_number() OVER (PARTITION BY route ORDER BY response_status / 100 <> 2, expires_at DESC)
      FROM (
        SELECT principal_id, key, response_status, expires_at, regexp_replace(regexp_replace(
          action COLLATE "C", '^([(](settled|header|draft)[)] )+', ''), $2, '/*', 'g') AS route
        FROM (
          SELECT principal_id, key, action, abs(response_status) AS response_status, expires_at,
            state = 'completed' AND response_body IS NOT NULL AS has_response
          FROM %s
          ORDER BY expires_at DESC
          LIMIT $1) AS recent
        WHERE has_response) AS named) AS numbered
    WHERE row_number <= $3
    ORDER BY row_number
    LIMIT $4$query$, keys)
    USING sample, an_id, responses_per_action, responses_in_all
  LOOP
    -- A negative response_status means that response_body holds the whole response, with the
    -- members "headers" and "body" (or "base64"). Otherwise response_body is just the JSON body.
    EXECUTE format($query$
      SELECT body IS NULL AS is_large, body = '{"one_time_secret": true}' AS is_withheld,
        is_whole AND (body ? 'base64' OR concat(body #>> '{headers,Content-Type}',
          body #>> '{headers,Content-Disposition}') ~* $3) AS is_file,
        left(CASE WHEN is_whole THEN concat(body -> 'headers', body ->> 'body') ELSE body::text END,
          $4) AS content
      FROM (
        SELECT response_status < 0 AS is_whole,
          CASE WHEN pg_column_size(response_body) <= $5 THEN response_body END AS body
        FROM %s
        WHERE principal_id = $1 AND key = $2) AS response$query$, keys)
    INTO stored
    USING chosen.principal_id, chosen.key, a_file, characters_per_response,
      stored_bytes_per_response;
    CONTINUE WHEN stored.is_large IS NULL OR stored.is_withheld;

    read := read + 1;
    found := array_remove(ARRAY[
        CASE WHEN stored.is_large THEN 'a response that is too large to be read' END,
        CASE WHEN stored.is_file THEN 'a file' END,
        CASE WHEN chosen.route ~* telling_name THEN 'the name of the action' END], NULL)
      || ARRAY(SELECT key FROM jsonb_each_text(signs) WHERE stored.content COLLATE "C" ~* value);
    reasons := reasons || found;
    actions := actions || array_fill(chosen.route::text, ARRAY[cardinality(found)]);
  END LOOP;

  RETURN QUERY
  SELECT hit.action, hit.reason, count(*)
  FROM unnest(actions, reasons) AS hit (action, reason)
  GROUP BY 1, 2
  ORDER BY hit.action COLLATE "C", hit.reason COLLATE "C";
  RETURN QUERY
  SELECT NULL, 'only these responses were read, and a secret can look like any other value', read;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_search_secrets IS
'Internal: the part of idempotency_stored_secrets that both installations share.';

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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_statement(every boolean DEFAULT false)
RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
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
  unused regclass[] := '{}'; -- the empty partitions, newest first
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
      -- Check again under the lock. A key goes to the partition of the time in its UUID, so a retry
      -- with an old key may have just added a row.
      EXECUTE format('SELECT EXISTS (SELECT FROM %s)', partition)
      INTO found_keys;
      -- A key that the caller's snapshot does not see still shows in the size of the partition.
      IF NOT found_keys AND pg_relation_size(partition) = 0 THEN
        EXECUTE format('DROP TABLE %s', partition);
      END IF;
    END LOOP;
  EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    NULL;
      -- We could not lock the table of keys or a partition, so nothing is dropped. If we waited,
      -- the COMMENT ON the newest empty partition stays, and records that the wait failed. Later
      -- cleanups do not wait while one of the four newest empty partitions has that comment.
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
  -- A service may use another key_format than this session, so we read the keys in the format text,
  -- which accepts every key.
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
  -- The parts of a request are its own key and the keys of its steps. These two arrays are
  -- parallel: part_keys[i] is a part of the request whose key is part_requests[i].
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;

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
  -- in batches. There can be very many actions, because all guests share one principal.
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
    -- This statement must not read a table. If it did, Citus would run it on a worker, which lacks
    -- the grants on our functions.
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
      WHERE principal_id = $1 AND key = ANY ($2) AND key NOT IN (TABLE running)
      AND (NOT %3$s OR created_at <= $6)
      RETURNING key
    )
    SELECT (SELECT count(*) FROM deleted), count(*) - (SELECT count(*) FROM deleted)
    FROM %1$s.idempotency_keys
    WHERE principal_id = $1 AND key = ANY ($2)$query$, home, is_unfinished, is_held)
  INTO erased, kept
  USING principal, coalesce(all_keys, part_keys), part_requests, part_keys, silent_since,
    silent_since - interval '24 hours';
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase(
  user_id text, tenants text[] DEFAULT NULL, guest boolean DEFAULT false, keys text[] DEFAULT NULL)
RETURNS TABLE (tenant text, principal_id uuid, erased bigint, kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- Our schema's name was written into this function at installation. The extension's schema can be
  -- renamed later, so we ask pg_extension first.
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

COMMENT ON FUNCTION @extschema@.idempotency_stats() IS
'Reports the table''s size, and in `keys` PostgreSQL''s estimate of its rows. `expired` is counted '
'up to 10,000, and `earliest_expiry` is when the oldest expired key expired. If that search takes '
'over two seconds, the function warns, and leaves null what it does not know. '
'Example: SELECT keys, expired FROM idempotency_stats();';

COMMENT ON FUNCTION @extschema@.idempotency_lookup IS
'Finds a request by the id of its user and its key as the client sent it, under every '
'`key_format`. Returns one row, whose `outcome` is `completed`, `in_progress`, `unknown`, '
'`settled` or `not_found`. Its caller needs no privilege on the table. '
'Example: SELECT outcome, status FROM idempotency_lookup(''4711'', ''order-1'');';

COMMENT ON FUNCTION @extschema@.idempotency_open_cases IS
'Counts the keys whose outcome is unknown, and says how old the oldest is and when the first '
'expires. Reads the whole table, on which its caller needs no privilege. '
'Example: SELECT cases, oldest_age FROM idempotency_open_cases();';

COMMENT ON FUNCTION @extschema@.idempotency_stored_secrets IS
'Lists the actions whose stored responses seem to hold a secret, with the reasons and never the '
'secret. It reads ten responses per action among the latest `sample` keys, and at most 1,000. The '
'last row has no action, and says how many it has read. Its caller needs no privilege on the '
'table. Example: SELECT action, reason FROM idempotency_stored_secrets();';


GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_pace_retry,
  @extschema@.idempotency_end_lost_attempt,
  @extschema@.idempotency_silent_since,
  @extschema@.idempotency_count_open_cases,
  @extschema@.idempotency_stored_form,
  @extschema@.idempotency_read_request,
  @extschema@.idempotency_search_secrets
TO PUBLIC;

REVOKE ALL ON FUNCTION
  @extschema@.idempotency_resolve,
  @extschema@.idempotency_lookup,
  @extschema@.idempotency_open_cases,
  @extschema@.idempotency_stored_secrets
FROM PUBLIC;
