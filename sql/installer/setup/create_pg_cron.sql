-- Step 3 of setup, in the database of pg_cron: makes sure that the caller can schedule the job. It
-- begins the setting idempotency_migrate.report.
DO $$
DECLARE
  plan jsonb := current_setting('idempotency_migrate.plan');
  report text := '';
BEGIN
  IF (SELECT installed_version FROM pg_available_extensions WHERE name = 'pg_cron') IS NULL THEN
    BEGIN
      CREATE EXTENSION pg_cron; -- some providers allow this to their administrator
    EXCEPTION WHEN insufficient_privilege OR raise_exception THEN
      RAISE undefined_object USING
        MESSAGE = format('the database %I does not have the extension pg_cron', current_database()),
        DETAIL = format('Creating it has failed: %s.', SQLERRM),
        HINT = 'Let an administrator create it. If cron.database_name names another database, you '
          'need pg_monitor to read that setting.';
    END;
    report := format(E'created the extension pg_cron in the database %I, so a login that dumps '
      'that database now needs BYPASSRLS: see docs/operating.md#backups\n', current_database());
  END IF;
  PERFORM set_config('idempotency_migrate.report', report, true);

  IF NOT has_schema_privilege('cron', 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = 'you may not schedule jobs',
      HINT = 'An administrator can allow that: see docs/install.md#managed-server.';
  ELSIF to_regproc('cron.schedule_in_database') IS NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the extension pg_cron is older than 1.4',
      HINT = format('As its owner, run in the database %I: ALTER EXTENSION pg_cron UPDATE;',
        current_database());
  ELSIF plan ->> 'database' <> current_database()
    AND NOT has_function_privilege(to_regproc('cron.schedule_in_database'), 'EXECUTE')
  THEN
    RAISE insufficient_privilege USING MESSAGE = 'you may not schedule jobs in another database',
      HINT = format('An administrator can allow that, or set cron.database_name to %I: '
        'see docs/install.md#managed-server.', plan ->> 'database');
  END IF;
END
$$;
