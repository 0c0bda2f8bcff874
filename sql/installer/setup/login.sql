-- Step 4 of setup, in the database of pg_cron: prints how the job logs in, one value per line. It
-- prints nothing unless the job needs a login and has the restricted role, because we change no
-- other role's password.
SELECT concat_ws(E'\n', nodename, nodeport, database, username,
  -- This is how the role's line in a password file begins.
  format('*:*:%s:%s:',
    regexp_replace(database, '[:\\]', '\\\&', 'g'), regexp_replace(username, '[:\\]', '\\\&', 'g')))
FROM cron.job
WHERE jobid = @job@
AND username = current_setting('idempotency_migrate.plan')::jsonb ->> 'cleaner'
AND NOT current_setting('cron.use_background_workers')::boolean;
