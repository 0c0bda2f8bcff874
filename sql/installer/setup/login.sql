-- Step 4 of setup, in the database of pg_cron: prints how the job logs in, one value per line. It
-- prints nothing unless the job needs a login and has the restricted role, because we change no
-- other role's password.
SELECT concat_ws(E'\n', nodename, nodeport, database, username, plan ->> 'line_start')
FROM cron.job, CAST(current_setting('idempotency_migrate.plan') AS jsonb) AS plan
WHERE jobid::text = current_setting('idempotency_migrate.job')
AND username = plan ->> 'cleaner'
AND NOT current_setting('cron.use_background_workers')::boolean;
