-- From version 1.8 to 1.9. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build adds each CREATE and COMMENT that has changed. Only a DROP, and the privileges of a new
-- function, are written by hand: before and after the changes.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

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
  EXECUTE format('SELECT %s.idempotency_key_of_header(NULL::text)', home);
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
  -- Whoever controls our schema decides what the job runs, so no hint schedules it for a superuser.
  is_superuser boolean := (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER);
  cleaner name := left(current_database(), 55) || '_cleaner';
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
        '.pgpass of the server''s system user: see docs/setup.md#delete-expired-keys. '
        'After you have scheduled a job, confirm its first run in cron.job_run_details.',
      HINT = CASE
        WHEN cron_is_loaded AND is_superuser THEN format(
          'Run this in the database %I: CREATE EXTENSION IF NOT EXISTS pg_cron; %s'
            'GRANT idempotency_worker TO %3$I; GRANT CONNECT ON DATABASE %4$I TO %3$I; '
            'SELECT cron.schedule_in_database(%5$L, %6$L, %7$L, %4$L, username => %3$L);',
          cron_database,
          CASE WHEN to_regrole(quote_ident(cleaner)) IS NULL
            THEN format('CREATE ROLE %I LOGIN; ', cleaner)
          END,
          cleaner, current_database(), 'idempotency_cleanup ' || current_database(), schedule,
          command)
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
            'and restart the server. Then call this function again.',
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
    DETAIL = format('By default, pg_cron connects as %I, '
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
      EXECUTE format('SELECT %s.idempotency_setting(''wait_timeout''::text)',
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
            ELSE 'migrations/migrate extension CONNINFO, as a superuser (if another role owns the '
              'tables, read docs/upgrading.md#security-notice first). Then: ' END
          || 'migrations/migrate up CONNINFO migrations/citus. The folder migrations is in the '
          'sources of pg_idempotency, and in /usr/share/idempotency with idempotency-tools.';
    END IF;
  END IF;

  -- Some of our functions run as the table's owner, and find the table by its schema's name. We
  -- only warn, because the application may depend on who owns what. The hint's GRANT gives back all
  -- privileges that the schema's owner had.
  FOR stranger IN
    SELECT holder::regrole AS name, nspowner::regrole AS grantee, relowner::regrole AS superuser
    FROM pg_class AS c
    JOIN pg_roles AS r ON r.oid = relowner AND rolsuper
    JOIN pg_namespace AS n ON n.oid = relnamespace
    JOIN pg_database ON datname = current_database()
    CROSS JOIN coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
    WHERE c.oid = keys AND NOT pg_has_role(holder, relowner, 'MEMBER')
  LOOP
    RAISE WARNING 'the role % could get its own code run by a superuser', stranger.name
      USING DETAIL = format('It owns the schema %s, and a superuser owns our tables in it. '
        'See docs/upgrading.md#security-notice.', home),
      HINT = format('As a superuser, run: ALTER SCHEMA %1$s OWNER TO %2$s; '
        'GRANT ALL ON SCHEMA %1$s TO %3$s WITH GRANT OPTION;',
        home, stranger.superuser, stranger.grantee);
  END LOOP;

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

COMMENT ON FUNCTION @extschema@.idempotency_install_warnings IS
'Internal: warns if Citus needs its migration, if another role owns the schema of a superuser''s '
'tables, if new users cannot be added, or if default privileges have opened the tables or the '
'cleanup to other roles.';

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
  USING holder.response_status::integer, holder.response_body, holder.created_at,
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
    SELECT coalesce($1, %1$s.idempotency_setting('key_ttl'::text)),
      %1$s.idempotency_setting('unknown_outcome_ttl'::text)$query$, home)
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

CREATE OR REPLACE FUNCTION @extschema@.idempotency_silent_since()
RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN pg_catalog.timezone('UTC', pg_catalog.timezone('UTC', pg_catalog.clock_timestamp())
  OPERATOR(pg_catalog.-)
  @extschema@.idempotency_setting('takeover_after'::pg_catalog.text)::pg_catalog.interval);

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
      SELECT %1$s.idempotency_setting('key_ttl'::text),
        greatest($1,
          clock_timestamp() + %1$s.idempotency_setting('unknown_outcome_ttl'::text)::interval)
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
  has_response constant text := $sql$state = 'completed' AND response_body IS NOT NULL AND CASE
      WHEN pg_column_size(response_body) > 100 THEN true -- without fetching a large body
      ELSE response_body <> '{"one_time_secret": true}'
    END$sql$;
  has_body text;
  can_hold_secret text;
  any_response boolean;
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
  -- Keys without a body or a token, such as messages, would crowd out the responses. If withheld
  -- responses and open cases fill the whole sample, we try again without them.
  FOREACH has_body IN ARRAY ARRAY['response_body IS NOT NULL', has_response] LOOP
    can_hold_secret := format(
      '(%s OR action LIKE %L AND action COLLATE "C" ~ %L AND action COLLATE "C" ~ %L)',
      has_body, '%/' || repeat('_', 20) || '%', '/[^/ ]{20}', a_token); -- the quick tests first
    EXECUTE format($query$
      SELECT min(created_at), bool_or(has_response)
      FROM (
        SELECT created_at, %s AS has_response FROM %s WHERE %s ORDER BY created_at DESC LIMIT $1
      ) AS recent$query$, has_response, keys, can_hold_secret)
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
    LIMIT $4$query$, has_response, keys, can_hold_secret)
    USING sample, a_hidden_segment, responses_per_action, responses_in_all, sampled_since, a_token,
      labels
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
SET enable_nestloop = off -- a loop would read all keys of a principal for each of its keys
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  -- These patterns are copies from idempotency_search_secrets, which cannot call a function
  -- to share them. The test stored_secrets compares the copies.
  labels constant text := '^(?:[(](?:settled|header|draft)[)] )+';
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  a_known_name constant text := '(?:(?:v[0-9](?:[.][0-9]|alpha[0-9]?|beta[0-9]?)|oauth[12]|[23]fa'
    '|3ds|s3|ec2)(?:[_-][a-z]{1,12})?|[A-Za-z_-]*(?:[Tt]oken|secret|Secret|[Cc]redential|[Kk]ey'
    '|[Pp]assword|[Ss]ession)s?)(?:[/ ]|$)';
  a_hidden_segment constant text := '(?!/' || a_known_name || ')' || an_id;
  a_token constant text := '/[^/ ]*[A-Za-z0-9]{32}'
    '|/(?=[^/ ]*[A-Z])(?=[^/ ]*[a-z])(?=[^/ ]*[0-9])[A-Za-z0-9_.-]{32}'
    '|(?:[Tt]oken|[Kk]ey|secret|passw|invit|reset|confirm|verif)[^/ ]*/'
    '(?![0-9A-Fa-f]{8}-)(?=[^/ ]*[0-9A-Z])[^/ ]{20}';
  -- These segments cannot be a route's name: a number, hexadecimal digits or a UUID, and a random
  -- text, in which digits and letters, or small letters and capitals, alternate.
  a_sure_id constant text := '(?=/(?:[^A-Za-z/ ]+|[0-9A-Fa-f-]{6,})(?:[/ ]|$)'
    '|/[^/ ]*[0-9][A-Za-z]+[0-9]+[A-Za-z]+[0-9]'
    '|/(?=[^/ ]*[a-z][A-Z][0-9][^/ 0-9])[^/ ]{32})' || an_id;
  a_percent_sign constant text := '/%(?=[/ ]|$)';
  route text := regexp_replace(
    regexp_replace(action COLLATE "C", labels, ''), a_percent_sign, '/*', 'g');
  -- A "*" covers names too if the caller has written "%" for it, or if the rest of the pattern says
  -- that all of its routes are about secrets.
  covers_names boolean := action COLLATE "C" ~ a_percent_sign
    OR route COLLATE "C" ~* $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit$re$;
  -- A quick test that spares most rows of other routes the regular expressions.
  outline text := '%' || regexp_replace(route COLLATE "C", '[^A-Za-z0-9/ ]+', '%', 'g');
  is_stored boolean;
  other_routes text[];
  holds_secret text;
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row.
  -- An unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see sql/labels.sql).
  can_change text := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (102, 307, 308)
    AND NOT EXISTS (
      SELECT FROM (
        SELECT DISTINCT principal_id, request_sha256, action FROM %1$s
        WHERE ($1 IS NULL OR principal_id = $1) AND response_status BETWEEN 100 AND 102) AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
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
  END IF;

  -- Otherwise a "*" covers a name only if a single route fits and the search reports it, because we
  -- cannot know which of several routes the caller means.
  EXECUTE format($query$
    SELECT bool_or($1 IN (bare, route) OR $7),
      array_agg(DISTINCT route) FILTER (WHERE $1 NOT IN (bare, route) AND NOT $7)
    FROM (SELECT DISTINCT action COLLATE "C" FROM %s WHERE action LIKE $2) AS stored,
      regexp_replace(action, $3, '') AS bare, regexp_replace(bare, $4, '/*', 'g') AS route
    WHERE $1 IN (
      bare, route, regexp_replace(bare, $5, '/*', 'g'), regexp_replace(bare, $6, '/*', 'g'))$query$,
    keys)
  INTO is_stored, other_routes
  USING route, outline, labels, a_sure_id, a_hidden_segment, an_id, covers_names;
  IF NOT is_stored AND cardinality(other_routes) = 1 THEN
    EXECUTE format('SELECT bool_or(action = $2) FROM %s.idempotency_search_secrets($1, 20000)',
      home)
    INTO covers_names
    USING keys, regexp_replace(other_routes[1] COLLATE "C", a_hidden_segment, '/*', 'g');
  END IF;
  IF other_routes IS NOT NULL AND covers_names IS NOT TRUE THEN
    RAISE WARNING 'skipped actions that may be other routes: %', cardinality(other_routes) USING
      DETAIL = 'Where the pattern has a "*", they have a segment that could be a name.',
      HINT = 'List the actions in idempotency_keys, and pass each one that you mean in full. '
        'Only if you mean all of them, write "%" for "*".';
  ELSIF is_stored IS NULL THEN
    RAISE WARNING 'no stored key has this action' USING
      HINT = 'Pass an action as it is stored, or as idempotency_stored_secrets prints it.';
  END IF;
  holds_secret := format($sql$
    k.action LIKE %1$L
    AND (%2$L IN (%3$s, regexp_replace(%3$s, %4$L, '/*', 'g'))
      OR %5$L AND %2$L IN (
        regexp_replace(%3$s, %6$L, '/*', 'g'), regexp_replace(%3$s, %7$L, '/*', 'g')))
    AND (k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}'
      OR k.action COLLATE "C" ~ %8$L)$sql$,
    outline, route, format($sql$regexp_replace(k.action COLLATE "C", %L, '')$sql$, labels),
    a_sure_id, covers_names IS TRUE, a_hidden_segment, an_id, a_token);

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
'Removes the stored responses of an action, as it is stored or as `idempotency_stored_secrets` '
'prints it, and the tokens in its paths. The keys stay used. Returns how many it has changed, and '
'warns if it has skipped any or found none. Example: see docs/packages.md.';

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
      GROUP BY 2) AS numbered
    GROUP BY batch$query$, home)
    USING principal, cardinality(requests), method || '$', method || ' /[^ ]*'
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

COMMENT ON FUNCTION @extschema@.idempotency_switch_principal IS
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

COMMENT ON FUNCTION @extschema@.idempotency_restore_principal IS
'Internal: undoes idempotency_switch_principal.';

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

COMMENT ON FUNCTION @extschema@.idempotency_has_keys IS
'Internal: true only if a principal has a stored key.';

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
      HINT = 'Insert it once, with the values that your table requires. See docs/messages.md.';
  END IF;
  PERFORM pg_catalog.set_config('lock_timeout', lock_timeout, true);
  RETURN principal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_message_principal IS
'Internal: adds the principal of messages if it is missing, or raises an error that names it.';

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

COMMENT ON FUNCTION @extschema@.idempotency_begin_message IS
'Internal: claims the key of a message, and returns the outcome of idempotency_begin.';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_complete_message(key uuid)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN @extschema@.idempotency_restore_principal(
  @extschema@.idempotency_complete(
    @extschema@.idempotency_switch_principal(
      @extschema@.idempotency_key(VARIADIC ARRAY['messages'])),
    key, 204)::text);

COMMENT ON FUNCTION @extschema@.idempotency_complete_message IS
'Internal: completes the key of a message, and returns null.';

COMMENT ON FUNCTION @extschema@.idempotency_stored_secrets IS
'Lists the actions whose stored responses seem to hold a secret, with the reasons and never the '
'secret. It reads ten responses per action among the latest `sample` keys with a body or a token, '
'and at most 1,000. The last row has no action, and says how many it has read. Its caller needs no '
'privilege on the table. Example: SELECT action, reason FROM idempotency_stored_secrets();';


GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_switch_principal,
  @extschema@.idempotency_restore_principal,
  @extschema@.idempotency_has_keys,
  @extschema@.idempotency_add_message_principal,
  @extschema@.idempotency_begin_message,
  @extschema@.idempotency_complete_message
TO PUBLIC;

-- Whoever updates with ALTER EXTENSION gets the warnings too. migrations/migrate shows them itself.
SELECT @extschema@.idempotency_install_warnings('@extschema@'::pg_catalog.regnamespace)
WHERE pg_catalog.to_regclass('@extschema@.idempotency_keys') IS NOT NULL
AND coalesce(pg_catalog.current_setting('idempotency_migrate.home', true), '') = '';
