-- Step 5 of setup, in the database of pg_cron: lets pg_cron run the job now, and waits until that
-- run has ended. Earlier runs prove nothing, because a restore or a standby copies them from
-- another server. It uses these settings, whose names begin with idempotency_migrate:
--
--   job       input: the job's id
--   grace     input: how late the run may begin, if we cannot count on its record
--   has_key   input: whether a test key will show that the job works
--   seen      output: whether we have seen the run succeed, which cron.log_run can prevent
--
-- pg_cron cannot start a job on request, so the job gets the shortest schedule until a run has
-- begun. All of that is one statement, which restores the job even if the client is gone.
DO $$
DECLARE
  job cron.job;
  trial cron.job;
  earlier pg_catalog.int8;
  deadline pg_catalog.timestamptz;
  run cron.job_run_details;
  is_recorded pg_catalog.bool;
  is_running pg_catalog.bool;
  has_paused pg_catalog.bool := false;
  is_cancelled pg_catalog.bool := false;
BEGIN
  COMMIT; -- a new transaction can choose its isolation level, whatever the database's default is
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  SET LOCAL search_path = pg_catalog, pg_temp;
  -- Another setup must not take the shortest schedule for the job's own.
  PERFORM pg_advisory_lock(7236844159040310119);
  SELECT * INTO STRICT job
  FROM cron.job
  WHERE jobid::text = current_setting('idempotency_migrate.job');
  -- pg_cron starts no second run beside a running one, so we wait for that one.
  SELECT coalesce(max(runid), 0) INTO earlier
  FROM cron.job_run_details
  WHERE jobid = job.jobid
  AND NOT (status = 'running' AND job_pid IN (SELECT pid FROM pg_stat_activity));

  trial := job;
  IF current_setting('idempotency_migrate.has_seconds')::boolean THEN
    trial.schedule := '1 seconds';
    deadline := clock_timestamp() + interval '2 seconds';
  ELSE
    trial.schedule := '* * * * *';
    deadline := date_trunc('minute', clock_timestamp() + interval '61 seconds');
  END IF;
  is_recorded := EXISTS (SELECT FROM pg_settings WHERE name = 'cron.log_run' AND setting = 'on');
  deadline := deadline + CASE WHEN is_recorded THEN '90 seconds'
    ELSE current_setting('idempotency_migrate.grace')::interval END;
  -- Without a key and a history, a run would leave no sign. So it pauses after it has succeeded.
  IF NOT current_setting('idempotency_migrate.has_key')::boolean AND NOT is_recorded THEN
    trial.command := format(
      'DO %L', format('BEGIN %s; PERFORM pg_catalog.pg_sleep(3); END', rtrim(job.command, '; ')));
  END IF;
  EXECUTE current_setting('idempotency_migrate.scheduler')
  USING job.jobname::text, trial.schedule, trial.command, job.database, job.username;
  COMMIT;

  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  SET LOCAL search_path = pg_catalog, pg_temp;
  BEGIN
    WHILE run.runid IS NULL AND NOT has_paused AND clock_timestamp() < deadline LOOP
      PERFORM pg_sleep(0.2), pg_stat_clear_snapshot();
      SELECT * INTO run
      FROM cron.job_run_details
      WHERE jobid = job.jobid AND runid > earlier
      ORDER BY runid
      LIMIT 1;
      has_paused := trial.command <> job.command AND EXISTS (
        SELECT FROM pg_stat_activity
        WHERE (datname, usename, query) = (job.database, job.username, trial.command)
        AND wait_event = 'PgSleep');
    END LOOP;
  EXCEPTION WHEN query_canceled THEN
    is_cancelled := true;
  END;
  -- Somebody may have removed the job in the meantime. A job that is switched off stays off.
  IF EXISTS (SELECT FROM cron.job AS j WHERE j.jobid = job.jobid) THEN
    EXECUTE current_setting('idempotency_migrate.scheduler')
    USING job.jobname::text, job.schedule, job.command, job.database, job.username;
  END IF;
  COMMIT;
  PERFORM pg_catalog.pg_advisory_unlock(7236844159040310119);
  IF is_cancelled THEN
    RAISE query_canceled USING MESSAGE = 'stopped waiting for the job';
  ELSIF is_recorded AND run.runid IS NULL THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron has not started the job',
      HINT = 'See whether the server''s log says why.';
  END IF;

  -- A first cleanup of many keys takes long, so this wait has no deadline and holds no snapshot.
  LOOP
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT * INTO run FROM cron.job_run_details WHERE runid = run.runid;
    SELECT count(*) > 0,
      has_paused
        OR trial.command <> job.command AND count(*) FILTER (WHERE wait_event = 'PgSleep') > 0
    INTO is_running, has_paused
    FROM pg_stat_activity
    WHERE (datname, usename, query, state) = (job.database, job.username, trial.command, 'active');
    EXIT WHEN coalesce(run.status IN ('succeeded', 'failed'), run.runid IS NULL AND NOT is_running);
    PERFORM pg_sleep(0.2);
    COMMIT;
  END LOOP;
  IF run.status = 'failed' THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the run of the job has failed',
      DETAIL = btrim(run.return_message, E' \n'),
      HINT = format('If the connection has failed, check that pg_hba.conf admits %I at %s, and '
        'that the server''s password file has its password. This command adds that of the '
        'restricted role if you run it on the server as its system user. '
        'See man pg_idempotency, section BY HAND.',
        job.username, job.nodename);
  END IF;
  PERFORM set_config(
    'idempotency_migrate.seen', (run.runid IS NOT NULL OR has_paused)::text, false);
END
$$;
SELECT pg_catalog.current_setting('idempotency_migrate.seen');
