-- Schedules the cleanup as a job of pg_cron. Both installations have this function.

CREATE FUNCTION @extschema@.idempotency_schedule_cleanup()
RETURNS bigint
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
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
