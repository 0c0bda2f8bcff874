-- Step 3 of setup, in the application's database: describes the job that this database needs.
-- It prints two lines: the database of pg_cron, and the job as JSON.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  seconds integer;
BEGIN
  -- Few roles may read cron.database_name, but every role may ask whether pg_cron has defined it.
  IF ('NO_SHOW_ALL' <> ALL (pg_settings_get_flags('cron.database_name'))) IS NOT TRUE THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron is not loaded',
      HINT = 'Loading it needs a restart of the server: see docs/setup.md#delete-expired-keys.';
  END IF;
  EXECUTE format(
    'SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval''::text)::interval)', home)
  INTO seconds;
  PERFORM set_config('idempotency_migrate.seconds', seconds::text, true);
END
$$;

-- A role that may not read the setting tries pg_cron's default, which the next step checks.
SELECT coalesce(
  (SELECT setting FROM pg_settings WHERE name = 'cron.database_name'),
  (SELECT current_database() FROM pg_extension WHERE extname = 'pg_cron'),
  'postgres');

SELECT jsonb_build_object(
  'database', current_database(),
  'name', ('idempotency_cleanup ' || current_database())::name,
  'cleaner', current_setting('idempotency_migrate.cleaner'),
  'seconds', current_setting('idempotency_migrate.seconds')::integer,
  -- Other roles may create overloads in a schema that we share, so there the argument has its type.
  'command', CASE home WHEN 'idempotency' THEN plain ELSE typed END,
  'equal_commands', ARRAY[plain, typed])
FROM current_setting('idempotency_migrate.home') AS home,
  format('CALL %s.idempotency_cleanup()', home) AS plain,
  format('CALL %s.idempotency_cleanup(NULL::integer)', home) AS typed;
