-- Step 3 of setup, in the application's database: describes the job that this database needs.
-- It runs after identify_job.sql, and prints one line of JSON.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  seconds integer;
BEGIN
  EXECUTE format(
    'SELECT extract(epoch FROM %s.idempotency_setting(''cleanup_interval''::text)::interval)', home)
  INTO seconds;
  PERFORM set_config('idempotency_migrate.seconds', seconds::text, true);
END
$$;

SELECT current_setting('idempotency_migrate.identity')::jsonb || jsonb_build_object(
  'seconds', current_setting('idempotency_migrate.seconds')::integer,
  -- Other roles may create overloads in a schema that we share, so there the argument has its type.
  'command', CASE home WHEN 'idempotency' THEN plain ELSE typed END,
  'equal_commands', ARRAY[plain, typed])
FROM current_setting('idempotency_migrate.home') AS home,
  format('CALL %s.idempotency_cleanup()', home) AS plain,
  format('CALL %s.idempotency_cleanup(NULL::integer)', home) AS typed;
