-- From version 1.7 to 1.8. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build adds each CREATE and COMMENT that has changed. Only a DROP, and the privileges of a new
-- function, are written by hand: before and after the changes.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

DROP FUNCTION @extschema@.idempotency_end_lost_attempt;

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
  job bigint;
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
        'CALL idempotency_cleanup() works without it. '
        'After you have scheduled a job, confirm its first run in cron.job_run_details.',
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
            'set cron.use_background_workers to on, restart the server, and run CREATE EXTENSION '
            'pg_cron in the database postgres. Then call this function again.',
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
  job := cron.schedule('idempotency_cleanup', schedule, command);

  -- An ordinary role can read neither pg_cron's settings nor pg_hba.conf, so only a run can tell.
  RAISE NOTICE 'the cleanup is scheduled, but only a run shows whether its job can log in' USING
    DETAIL = format('Unless cron.use_background_workers is on, pg_cron connects as %I, '
      'and has no password but those in the .pgpass of the server''s system user.', CURRENT_USER),
    HINT = format('In %s seconds, look for "succeeded": SELECT status, return_message '
      'FROM cron.job_run_details WHERE jobid = %s ORDER BY runid DESC LIMIT 5;', seconds, job);
  RETURN job;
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
  open_cases bigint;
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

    -- Counting reads the whole partition, so we do it before we lock requests out. The condition is
    -- that of idempotency_state_of_attempt, for a key that has expired and so cannot be running.
    EXECUTE format($query$
      SELECT count(*)
      FROM %s
      WHERE response_status = 101 AND state = 'in_progress'
      AND NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)'$query$, partition)
    INTO open_cases;

    -- TRUNCATE frees the space at once, and only requests that use this partition have to wait.
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', partition);
    -- Check again under the lock. A key goes to the partition of the time in its UUID, so a retry
    -- with an old key may have just added a row.
    EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE expires_at > %L)', partition, needed_after)
    INTO found_keys;
    IF NOT found_keys THEN
      EXECUTE format('TRUNCATE %s', partition);
      emptied := 1;
      PERFORM set_config('idempotency_cleanup.open_cases', open_cases::text, true);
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
SET jit = off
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
  database_owner regrole := (SELECT datdba FROM pg_database WHERE datname = current_database());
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

  IF NOT has_table_privilege(database_owner, keys, 'SELECT') THEN
    RAISE NOTICE 'the owner of the database cannot read the table %', keys USING
      DETAIL = format('pg_dump now fails for the role %s.', database_owner),
      HINT = format('If that role makes your backups, run: GRANT USAGE ON SCHEMA %1$s TO %4$s; '
        'GRANT SELECT ON %2$s, %3$s TO %4$s;', home, principals, keys, database_owner);
  END IF;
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_install()
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  extension_home regnamespace := (
    SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency');
  home regnamespace := coalesce(extension_home, to_regnamespace('@extschema@'));
  missing_grants text := format('SELECT ARRAY(SELECT %s.idempotency_install_grants($1))', home);
  hint text := 'Run the installation as the owner of that object, or as a superuser.';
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
      -- fail. Installations before 1.3 need no USAGE, and no service calls every routine.
      RAISE WARNING 'you may not grant %', missing USING HINT = hint;
    ELSE
      RAISE insufficient_privilege USING MESSAGE = 'you may not grant ' || missing, HINT = hint;
    END IF;
  END LOOP;

  EXECUTE format('SELECT %s.idempotency_install_warnings($1)', home) USING home;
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
  state text;
  is_locked boolean;
BEGIN
  verdict := 'running';
  EXECUTE format($query$
    SELECT resource_id AS attempt, response_status, response_body, request_sha256, created_at
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND state = 'in_progress' AND response_status IN (100, 101)$query$, keys)
  INTO holder
  USING principal, id;
  IF holder.attempt IS NULL THEN
    RETURN; -- the attempt has ended just now, or the row is not that of an attempt
  END IF;
  first_status := holder.response_body ->> 'first_status';
  EXECUTE format('SELECT %s.idempotency_state_of_attempt($1, $2, $3, $4)',
    (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
  INTO state
  USING holder.response_status, holder.response_body, holder.created_at,
    clock_timestamp() - make_interval(secs => takeover_seconds);

  IF holder.response_status = 101 THEN
    verdict := CASE
      WHEN state = 'running' THEN 'running'
      WHEN holder.request_sha256 <> fingerprint THEN 'reuse'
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

COMMENT ON FUNCTION @extschema@.idempotency_age_of_slow_attempt IS
'Internal: the age of an attempt in milliseconds, or null if no retry should wait for it any more.';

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
  unknown_outcome_ttl interval;
  expiry timestamptz;
  keep_until timestamptz;
  body jsonb;
  is_ours boolean;
BEGIN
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
  RETURN is_ours IS TRUE;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_insert_unknown IS
'Internal: stores an unknown outcome for an attempt whose committed mark is gone.';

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

COMMENT ON FUNCTION @extschema@.idempotency_state_of_attempt IS
'Internal: whether an attempt is running, has left its key free, has finished, or is unknown.';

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
  keys regclass := home || '.idempotency_keys';
  silent_since timestamptz;
BEGIN
  IF row_security_active(keys) AND NOT (
    SELECT coalesce(
      bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
    FROM pg_policy
    WHERE polrelid = keys AND polcmd IN ('r', '*')
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE WARNING 'row-level security can hide open cases from this role' USING
      DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
      HINT = 'Use a role that is also a member of idempotency_worker.';
  END IF;

  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  -- MATERIALIZED keeps our function on this server, because a worker of Citus may not have it.
  RETURN QUERY EXECUTE format($query$
    WITH marked AS MATERIALIZED (
      SELECT principal_id, key, action, created_at, response_body
      FROM %s
      WHERE state = 'in_progress' AND response_status = 101)
    SELECT principal_id, key, action, created_at, (response_body ->> 'first_status')::integer
    FROM marked
    WHERE %s.idempotency_state_of_attempt(101, response_body, created_at, $1) = 'unknown'
    ORDER BY created_at$query$, keys, home)
  USING silent_since;
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_count_open_cases(keys regclass, silent_since timestamptz)
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), min(expires_at)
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

COMMENT ON FUNCTION @extschema@.idempotency_read_key IS
'Internal: reads a key and its state, for the functions that change an open case.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_prolong_cases(ttl interval)
RETURNS bigint
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  earlier_principal text := current_setting('app.principal', true);
  keep_until timestamptz := clock_timestamp() + ttl;
  listed record;
  held record;
  cases bigint := 0;
BEGIN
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
    CONTINUE WHEN held.expires_at >= keep_until;
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET expires_at = $3, response_body = $4
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING listed.principal_id, listed.key, keep_until,
      held.times || jsonb_build_object('keep_until', keep_until);
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), listed.principal_id, listed.key;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN cases;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_prolong_cases IS
'Keeps each open case for at least `ttl` from now, and returns their number. Reads the whole '
'table. Example: SELECT idempotency_prolong_cases(''30 days'');';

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
  held record;
  deleted bigint;
BEGIN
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

COMMENT ON FUNCTION @extschema@.idempotency_release IS
'Frees a key whose outcome is unknown. Its retry then runs the handler again, so undo the first '
'request''s writes beforehand. Returns false for any other key. '
'Example: SELECT idempotency_release(principal_id, stored_key) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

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
    greatest(held.expires_at, clock_timestamp() + make_interval(
      secs => extract(epoch FROM (held.times ->> 'expires_at')::timestamptz - held.created_at)));
  EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
  USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  PERFORM set_config('app.principal', earlier_principal, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_resolve IS
'Stores a response for a key whose outcome is unknown, so that its retries get that response. '
'Raises 55000 for any other key. For a body that is not JSON, pass a JSON string, and its '
'`Content-Type` in `headers`. Example: SELECT idempotency_resolve(principal_id, stored_key, 204) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_lock_case(principal uuid, id uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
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

COMMENT ON FUNCTION @extschema@.idempotency_lock_case IS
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

COMMENT ON FUNCTION @extschema@.idempotency_release_case IS
'Calls `idempotency_release` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/production.md.';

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

COMMENT ON FUNCTION @extschema@.idempotency_resolve_case IS
'Calls `idempotency_resolve` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/production.md.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_reopen_case(
  principal_id uuid, key uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  earlier_principal text := current_setting('app.principal', true);
  held record;
  is_settled boolean;
  ttl interval;
  keep_until timestamptz;
BEGIN
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal_id, key;
  is_settled := (held.state = 'settled' AND held.created_at = created_at) IS TRUE;
  IF is_settled THEN
    EXECUTE format($query$
      SELECT %1$s.idempotency_setting('key_ttl'),
        greatest($1, clock_timestamp() + %1$s.idempotency_setting('unknown_outcome_ttl')::interval)
      $query$, home)
    INTO ttl, keep_until
    USING held.expires_at;
    -- The response has overwritten the attempt's id and status, so the case gets a new id and a
    -- 500.
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET state = 'in_progress', action = $3, response_status = 101, response_body = $4,
        resource_id = $5, expires_at = $6
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING principal_id, key, substr(held.action, length('(settled) ') + 1),
      jsonb_build_object(
        'first_status', 500, 'keep_until', keep_until, 'expires_at', created_at + ttl),
      gen_random_uuid(), keep_until;
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  END IF;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN is_settled;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_reopen_case IS
'Takes back a wrong resolve, so that you can settle the case again. Returns false for a key that '
'no operator has resolved. Example: see docs/production.md.';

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
  ELSIF found.response_status = 101 AND found.first_status < 500 AND found.first_status <> 408 THEN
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
  labels constant text := '^(?:[(](?:settled|header|draft)[)] )+';
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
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
  sampled_since timestamptz;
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

  -- The index on expires_at cannot find the latest keys, because each route can have its own ttl.
  -- So we read the table, and sort only the times, which fit into memory.
  EXECUTE format($query$
    SELECT min(created_at)
    FROM (SELECT created_at FROM %s ORDER BY created_at DESC LIMIT $1) AS recent$query$, keys)
  INTO sampled_since
  USING sample;

  FOR chosen IN EXECUTE format($query$
    WITH recent AS (
      SELECT principal_id, key, action, created_at, abs(response_status) / 100 = 2 AS is_success,
        state = 'completed' AND response_body IS NOT NULL AND CASE
          WHEN pg_column_size(response_body) > 100 THEN true -- without fetching a large body
          ELSE response_body <> '{"one_time_secret": true}'
        END AS has_response
      FROM %s
      WHERE created_at >= $5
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
    LIMIT $4$query$, keys)
    USING sample, an_id, responses_per_action, responses_in_all, sampled_since, a_token, labels
  LOOP
    reasons := reasons || array_fill(text 'a token in the path', ARRAY[chosen.tokens]);
    actions := actions || array_fill(chosen.route::text, ARRAY[chosen.tokens]);
    CONTINUE WHEN NOT chosen.has_response;

    -- A negative response_status means that response_body holds the whole response, with the
    -- members "headers" and "body" (or "base64"). Otherwise response_body is just the JSON body.
    EXECUTE format($query$
      SELECT body IS NULL AS is_large,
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
    CONTINUE WHEN stored.is_large IS NULL; -- the key has been deleted meanwhile

    read := read + 1;
    found := array_remove(ARRAY[
        CASE WHEN stored.is_large THEN 'a response that is too large to be read' END,
        CASE WHEN stored.is_file THEN 'a file' END,
        CASE WHEN EXISTS (
          SELECT
          FROM regexp_replace(stored.content COLLATE "C", hidden_input, '', 'gi') AS visible,
            regexp_matches(visible, shown_word, 'g') AS word
          WHERE word[1] ~ letter_and_digit AND word[1] ~ long_part OR word[1] ~ odd_capitals)
        THEN 'a random value in HTML or XML' END,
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_remove_secrets(action text)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  -- These three patterns are copies from idempotency_search_secrets, which cannot call a function
  -- to share them. The test stored_secrets compares the copies.
  labels constant text := '^(?:[(](?:settled|header|draft)[)] )+';
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  a_token constant text := '/[^/ ]*[A-Za-z0-9]{32}'
    '|/(?=[^/ ]*[A-Z])(?=[^/ ]*[a-z])(?=[^/ ]*[0-9])[A-Za-z0-9_.-]{32}'
    '|(?:[Tt]oken|[Kk]ey|secret|passw|invit|reset|confirm|verif)[^/ ]*/'
    '(?![0-9A-Fa-f]{8}-)(?=[^/ ]*[0-9A-Z])[^/ ]{20}';
  -- A quick test that spares most rows of other routes the regular expressions.
  outline text := '%' || regexp_replace(action COLLATE "C", '[^A-Za-z0-9/ ]+', '%', 'g');
  holds_secret text := format($sql$
    k.action LIKE %L
    AND regexp_replace(regexp_replace(k.action COLLATE "C", %L, ''), %L, '/*', 'g') = %L
    AND (k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}'
      OR k.action COLLATE "C" ~ %L)$sql$, outline, labels, an_id, action, a_token);
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row.
  -- An unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see sql/labels.sql).
  can_change text := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (102, 307, 308)
    AND NOT EXISTS (
      SELECT FROM %1$s AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
      AND request.response_status BETWEEN 100 AND 102
      AND starts_with(k.action, regexp_replace(request.action, %2$L, '') || ' '))
    AND NOT EXISTS (
      SELECT FROM %1$s AS step
      WHERE step.principal_id = k.principal_id AND step.request_sha256 = k.request_sha256
      AND step.action LIKE %3$L AND step.action COLLATE "C" ~ %4$L
      AND starts_with(step.action, regexp_replace(k.action, %2$L, '') || ' '))$sql$,
    keys, labels, outline || ' %', a_token);
  principals uuid[] := '{NULL}'; -- null stands for all principals at once
  principal uuid;
  changed bigint;
  removed bigint := 0;
  remaining bigint;
BEGIN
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
        HINT = 'Use a role that is a member of both idempotency_app and idempotency_worker.';
    END IF;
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
    USING principal, a_token, an_id;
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

COMMENT ON FUNCTION @extschema@.idempotency_remove_secrets IS
'Removes the stored responses of an action, as `idempotency_stored_secrets` prints it, and the '
'tokens in its paths. The keys stay used. Returns how many it has changed, and warns if it has '
'skipped any. Example: see docs/packages.md.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = 102)', is_held);
  is_redirect text := $sql$(abs(response_status::integer) IN (307, 308)
    OR response_status = 101 AND response_body ->> 'first_status' IN ('307', '308')) IS TRUE$sql$;
  -- Steps, and attempts from before version 1.8, have not recorded this setting.
  own_takeover_after text := $sql$CASE state WHEN 'in_progress'
    THEN (response_body ->> 'takeover_seconds')::integer * interval '1s' END$sql$;
  all_keys uuid[];
  actions text[];
  candidates record;
  steps record;
  -- The parts of a request are its own key and the keys of its steps. These two arrays are
  -- parallel: part_keys[i] is a part of the request whose key is part_requests[i].
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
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
  hash_of_empty text;
  form text;
  principal uuid;
  counts record;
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_key_in_chain(id uuid, direction integer)
RETURNS uuid
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT (left(id::text, 24) || right(encode(int8send(digits + direction * step), 'hex'), 12))::uuid
  FROM (SELECT ('x' || right(id::text, 12))::bit(48)::bigint, x'9e3779b97f4b'::bigint)
    AS numbers (digits, step)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_key_in_chain IS
'Internal: the key after or before this one, in a chain of redirects.';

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
  redirect record;
BEGIN
  action := regexp_replace(action, labels, '');
  FOR hop IN 1..most_redirects LOOP
    EXECUTE format($query$
      SELECT regexp_replace(action, $4, '') AS action,
        substring(response_body #>> '{headers,Location}' FROM '^(?:[a-z]+://[^/?]*)?([^?]*)[?]')
          AS path_before_query
      FROM %s
      WHERE principal_id = $1 AND key = $2 AND request_sha256 <> $3
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = 101 AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys)
    INTO redirect
    USING principal, reached, fingerprint, labels;
    EXIT WHEN redirect.action IS NULL;
    -- A changed request to the old route is a reuse, and would repeat the redirect's write. We know
    -- a route only by its action, so the same action passes only if the redirect changed the query.
    EXIT WHEN redirect.action = action
      AND (redirect.path_before_query IN ('', split_part(action, ' ', 2))) IS NOT TRUE;
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, 1)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    INTO reached
    USING reached;
  END LOOP;
  RETURN nullif(reached, id);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_follow_redirects IS
'Internal: the key of a request that has followed a stored 307 or 308, or null.';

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
  EXECUTE format('SELECT expires_at FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO expiry
  USING principal, id;
  LOOP
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, -1)', home) INTO id USING id;
    EXECUTE format($query$
      UPDATE %s
      SET expires_at = greatest(expires_at, $3)
      WHERE principal_id = $1 AND key = $2
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = 101 AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys)
    USING principal, id, expiry;
    GET DIAGNOSTICS kept = ROW_COUNT;
    EXIT WHEN kept = 0;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_redirects IS
'Internal: keeps the redirects that lead to a key for as long as that key.';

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
    AND created_at IN ($3, $3 + interval '1 microsecond') -- see sql/lost_mark.sql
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

COMMENT ON FUNCTION @extschema@.idempotency_find_key IS
'Internal: what has become of a key that no longer belongs to its attempt.';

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
  ELSIF has_failed OR mark_was_refused OR response @? '$.sqlstates[*] ? (
    @ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")'
  THEN
    reply := CASE WHEN mark_was_refused AND status < 400 THEN 'replaced' ELSE 'watch' END;
    change := 'keep_unmarked';

  ELSIF can_be_stored AND (kind = 'success' OR kind = 'final_error' AND NOT claim ? 'is_form') THEN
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

COMMENT ON FUNCTION @extschema@.idempotency_decide_end IS
'Internal: decides what becomes of the key and the response of an attempt, and changes nothing.';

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
    WHEN 'keep_unknown' THEN (times ->> 'keep_until')::timestamptz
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
  USING principal, id, CASE change WHEN 'keep_unmarked' THEN 100 ELSE 101 END,
    times || jsonb_build_object('first_status', status), expiry;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_attempt IS
'Internal: records the status of an attempt that has ended without a stored response.';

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

COMMENT ON FUNCTION @extschema@.idempotency_apply_end IS
'Internal: carries out the decision about the end of an attempt.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_end_attempt(
  keys regclass, claim jsonb, response jsonb, kind text, can_be_stored boolean, has_mark boolean)
RETURNS text
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN @extschema@.idempotency_apply_end(keys, claim, response, @extschema@.idempotency_decide_end(
  CASE
    WHEN has_mark THEN 'marked'
    WHEN NOT has_mark THEN 'unmarked'
    ELSE @extschema@.idempotency_find_key(keys, claim)
  END,
  claim, response, kind, can_be_stored));

COMMENT ON FUNCTION @extschema@.idempotency_schedule_cleanup() IS
'Schedules the cleanup with pg_cron, every `idempotency.cleanup_interval`, and returns the '
'job''s id. `cron.unschedule(''idempotency_cleanup'')` removes the job. '
'Example: see docs/production.md.';


GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_age_of_slow_attempt,
  @extschema@.idempotency_key_in_chain,
  @extschema@.idempotency_follow_redirects,
  @extschema@.idempotency_keep_redirects,
  @extschema@.idempotency_find_key,
  @extschema@.idempotency_decide_end,
  @extschema@.idempotency_keep_attempt,
  @extschema@.idempotency_apply_end,
  @extschema@.idempotency_insert_unknown,
  @extschema@.idempotency_state_of_attempt,
  @extschema@.idempotency_read_key,
  @extschema@.idempotency_prolong_cases,
  @extschema@.idempotency_lock_case,
  @extschema@.idempotency_release_case,
  @extschema@.idempotency_resolve_case,
  @extschema@.idempotency_reopen_case,
  @extschema@.idempotency_remove_secrets
TO PUBLIC;
