-- Steps 3 and 5 of setup, in the database of pg_cron: chooses the statement that schedules a job,
-- whose parameters are its name, schedule, command, database and role. Some providers refuse
-- cron.schedule_in_database, so we use it only for another role or another database.
SELECT set_config('idempotency_migrate.scheduler', CASE
  WHEN current_setting('is_superuser')::boolean
    THEN 'SELECT cron.schedule_in_database($1, $2, $3, $4, $5)'
  WHEN current_setting('idempotency_migrate.plan')::jsonb ->> 'database' <> current_database()
    THEN 'SELECT cron.schedule_in_database($1, $2, $3, $4)'
  ELSE 'SELECT cron.schedule($1, $2, $3)'
END, false) \gset

-- pg_cron accepts a schedule in seconds since version 1.5.
SELECT set_config('idempotency_migrate.has_seconds', EXISTS (
  SELECT FROM pg_available_extensions
  WHERE name = 'pg_cron'
  AND string_to_array(substring(installed_version FROM '^[0-9.]+'), '.')::integer[] >= '{1,5}'
)::text, false) \gset
