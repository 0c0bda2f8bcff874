-- Checks that pg_cron runs the cleanup safely and on time, and that its last run succeeded. It runs
-- in the database that holds the jobs.
-- $1: the examined database
-- $2: the commands that schedule the cleanup
-- $3: the role of that job
-- $4: the commands that give that role a new password
-- $5: a role that could replace the procedure, or ''
-- $6: the command pg_idempotency setup, or '' if that command cannot take care of the job
-- $7: the commands that let the role in $3 run the cleanup. They leave this database.
-- $8: the oids of the logins that may run the cleanup
--
-- pg_cron does not translate its "connection failed". Runs from before a job got its role or
-- command say nothing about it.
WITH any_job AS (
  SELECT j.jobid, coalesce(j.jobname, j.jobid::text) AS name, j.schedule, j.username, j.active,
    run.status, run.return_message,
    j.nodename, j.nodeport, run.start_time, run.end_time, run.runid,
    r.rolsuper IS TRUE AS is_superuser,
    j.active AND r.rolsuper IS TRUE AND $5::text <> '' AS is_exposed,
    r.rolcanlogin AS logs_in, r.oid = ANY ($8::text::oid[]) AS is_worker,
    has_database_privilege(r.oid, $1::text, 'CONNECT') AS connects
  FROM cron.job AS j LEFT JOIN pg_roles AS r ON r.rolname = j.username
  LEFT JOIN LATERAL (
    SELECT d.status, d.return_message, d.start_time, d.end_time, d.runid
    FROM cron.job_run_details AS d
    WHERE (d.jobid, d.database, d.username, d.command) = (j.jobid, j.database, j.username,
      j.command)
    AND d.status IN ('succeeded', 'failed') ORDER BY d.runid DESC LIMIT 1) AS run ON true
  WHERE j.database = $1::text AND j.command ~* '^\s*CALL\s.*idempotency_cleanup\s*\('
), job AS (  -- an exposed job has to go, so its other faults do not matter
  SELECT * FROM any_job WHERE NOT is_exposed
), replacement AS (
  -- by a job of the restricted role with the same schedule, unless such a job exists
  SELECT jobid, concat_ws(E'\n',
    CASE WHEN needs_new
      THEN replace($2::text, quote_literal('*/5 * * * *'), quote_literal(schedule)) END,
    format('SELECT cron.unschedule(%s);', jobid),
    CASE WHEN needs_new THEN $7::text END) AS replace_it
  FROM any_job AS j, LATERAL (SELECT NOT EXISTS (
    SELECT FROM job
    WHERE jobid <> j.jobid AND active AND NOT is_superuser
    AND (status IS DISTINCT FROM 'failed' OR username = $3::text))) AS other (needs_new)
), pause AS (
  -- at least the longest time between two runs; null if the schedule is too rare to judge
  SELECT jobid, CASE
    WHEN field[2] ILIKE 'second%' THEN interval '1 minute'
    WHEN schedule = '@hourly' THEN '1 hour'
    WHEN schedule IN ('@daily', '@midnight') THEN '1 day'
    WHEN schedule = '@weekly' THEN '7 days'
    WHEN field[3:4] <> '{*,*}' THEN NULL
    WHEN field[5] <> '*' THEN '7 days'
    WHEN field[2] <> '*' THEN '1 day'
    WHEN field[1] = '*' THEN '1 minute'
    ELSE coalesce(substring(field[1] FROM '^[*]/([0-9]{1,2})$')::integer,
      60) * interval '1 minute' END
      AS longest
  FROM job, regexp_split_to_array(btrim(schedule), '\s+') AS field
), launcher AS (  -- every role may read application_name
  SELECT EXISTS (
    SELECT FROM pg_stat_activity
    WHERE backend_type = 'pg_cron launcher' OR application_name = 'pg_cron scheduler') AS is_alive
  WHERE NOT pg_is_in_recovery()  -- a standby runs no jobs, and its history may lag
), orphan AS (
  -- the launcher exits whenever it reads such a job, even an inactive one of another database
  SELECT username, min(jobid) AS jobid
  FROM cron.job
  WHERE username NOT IN (SELECT rolname FROM pg_roles)
  GROUP BY username
), setting AS (  -- null if this role may not read it
  SELECT (
    SELECT setting::boolean
    FROM pg_settings
    WHERE name = 'cron.use_background_workers') AS has_workers,
    (SELECT setting::boolean FROM pg_settings WHERE name = 'cron.log_run') AS logs_runs
), hidden AS (
  SELECT row_security_active('cron.job'::regclass) AND NOT EXISTS (
    SELECT FROM pg_policy
    WHERE polrelid = 'cron.job'::regclass AND pg_get_expr(polqual, polrelid) = 'true'
    AND EXISTS (
      SELECT FROM unnest(polroles) AS r (role)
      WHERE role = 0 OR pg_has_role(role, 'USAGE')))
      AS hidden
)
SELECT 'ok',
  format('the job %s, %s, as %I; last run: succeeded at %s', name, schedule, username, start_time),
  ''
FROM job WHERE active AND status = 'succeeded'
UNION ALL
SELECT 'warning',
  format('the job %s runs as the superuser %I, and %s can replace the procedure that it calls',
    name, username, $5::text),
  E'-- See docs/guarantees.md#security.\n' || replace_it
FROM any_job JOIN replacement USING (jobid) WHERE is_exposed
UNION ALL
SELECT 'warning', 'the launcher of pg_cron is not running, so no job starts',
  '-- The server''s log says why. The launcher needs a free slot in max_worker_processes, '
  'and starts with the server.'
FROM launcher
WHERE NOT is_alive AND EXISTS (SELECT FROM any_job WHERE active) AND NOT EXISTS (SELECT FROM orphan)
UNION ALL
SELECT 'warning',
  format('the role %I of job %s does not exist, which stops all jobs of pg_cron', username, jobid),
  '-- Remove that role''s jobs with cron.unschedule if they are obsolete, '
  'or else create the role again or rename it back. A restart does not help.'
FROM orphan
UNION ALL
SELECT 'warning',
  format('the job %s has not run since %s, although its schedule is %s', name, start_time,
    schedule),
  E'-- If you have just changed the job or started the server, check again after the next run. '
  'Otherwise these runs may be blocking the job:\n'
  'SELECT jobid, job_pid, status, start_time, '
  'command FROM cron.job_run_details WHERE status NOT IN (''succeeded'', ''failed'');'
FROM job JOIN pause USING (jobid), launcher, setting
WHERE active AND status = 'succeeded' AND is_alive AND logs_runs
AND now() - end_time > 2 * longest + interval '5 minutes'
AND NOT EXISTS (
  SELECT FROM cron.job_run_details AS later
  WHERE later.jobid = job.jobid AND later.runid > job.runid
  AND later.start_time > now() - interval '1 day')  -- a long run is fine, but not an endless one
UNION ALL
SELECT 'ok',
  format(
    'the job %s, %s, as %I; cron.log_run is off, so the check named expired shows whether it works',
    name, schedule, username),
  ''
FROM job, setting WHERE active AND status IS NULL AND NOT logs_runs
UNION ALL
SELECT 'unknown',
  format('cannot tell whether the job %s works: pg_cron has recorded no run yet', name),
  concat_ws(E'\n',
    format('-- Check again after its first run. The schedule is %s.', schedule),
    CASE WHEN NOT has_workers
      THEN format(
        '-- If %I needs a password, it has to be in the .pgpass of the server''s system user.',
        username) END)
FROM job, setting
WHERE active AND status IS NULL AND logs_runs IS NOT FALSE AND (logs_in AND connects) IS NOT FALSE
UNION ALL
SELECT 'warning', format('the job %s runs as %I, who may not run the cleanup', name, username),
  CASE WHEN username = $3::text THEN $7::text
    -- needs no quotes, even in a shell
    WHEN quote_ident(username) || $3::text ~ '^[a-z0-9_]+$'
      THEN replace($7::text, quote_literal($3::text), quote_literal(username))
    ELSE '-- Give that role the access of a worker: see docs/operating.md#access.' END
FROM job WHERE active AND logs_in AND NOT is_worker
UNION ALL
SELECT 'warning',
  format('the job %s runs as %I, who may not log in to %I', name, username, $1::text),
  CASE WHEN is_superuser THEN replace_it ELSE concat_ws(E'\n',
  CASE WHEN NOT logs_in THEN format('ALTER ROLE %I LOGIN;', username) END,
  CASE WHEN NOT connects
    THEN format('GRANT CONNECT ON DATABASE %I TO %I;', $1::text, username) END) END
FROM job JOIN replacement USING (jobid) WHERE active AND NOT (logs_in AND connects)
UNION ALL
SELECT 'warning', 'cron.launch_active_jobs is off, so no job runs',
  '-- Find out why before you turn it on, because that starts all jobs on the server.'
FROM pg_settings WHERE name = 'cron.launch_active_jobs' AND setting = 'off'
UNION ALL
SELECT 'unknown',
  'cannot tell whether the cleanup is scheduled: pg_cron shows this role only its own jobs',
  concat_ws(E'\n',
  format('CREATE POLICY %I ON cron.job FOR SELECT TO %I USING (true);', CURRENT_USER || '_sees_all',
    CURRENT_USER),
  format('CREATE POLICY %I ON cron.job_run_details FOR SELECT TO %I USING (true);',
    CURRENT_USER || '_sees_all', CURRENT_USER))
FROM hidden WHERE hidden AND NOT EXISTS (SELECT FROM any_job)
UNION ALL
SELECT 'warning', 'the cleanup is not scheduled: expired keys remain unless you run it another way',
  coalesce(nullif($6::text, ''), $2::text || E'\n' || $7::text)
FROM hidden WHERE NOT hidden AND NOT EXISTS (SELECT FROM any_job)
UNION ALL
SELECT 'warning', format('the job %s is switched off', name),
  CASE WHEN is_superuser THEN replace_it
    ELSE format('SELECT cron.alter_job(%s, active => true);', jobid) END
FROM job
JOIN replacement USING (jobid)
WHERE NOT active AND NOT EXISTS (SELECT FROM any_job WHERE active)
UNION ALL
SELECT 'warning',
  format('the last run of the job %s failed: %s', name, btrim(return_message, E' \n')),
  CASE WHEN return_message = 'connection failed' AND has_workers
    THEN '-- pg_cron now uses background workers. Check again after the next run.'
    WHEN return_message = 'connection failed' THEN concat_ws(E'\n',
      format(
        '-- The job connects to %L, port %s. If that is out of date, '
        'update nodename and nodeport in cron.job.',
        nodename, nodeport),
      format(
        '-- Otherwise the server''s log says why. '
        'Usually the .pgpass of the server''s system user lacks the password of %I.',
        username),
      CASE WHEN username = $3::text AND name = 'idempotency_cleanup ' || $1::text AND $6::text <> ''
        THEN
          E'-- The command below then sets one, which locks out any program that uses another.\n'
          '-- If you have run it already, the password is not the cause, '
          'so check pg_hba.conf instead.\n' || $6::text
        WHEN username = $3::text
          THEN E'-- Add it there, or set a new one, '
            'which locks out any program that uses the old one:\n'
            || $4::text
        ELSE E'-- Other programs may use that role, so give the job a role of its own:\n'
          || replace_it END)
    ELSE format(
      '-- To try the job''s command, log in to %I as %I. Do not use SET ROLE, '
      'which the command could undo.',
      $1::text, username) END
FROM job
JOIN replacement USING (jobid), setting
WHERE active AND status = 'failed' AND (logs_in AND connects AND is_worker) IS NOT FALSE
