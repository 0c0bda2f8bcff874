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
