-- Step 5 of setup, in the database of pg_cron: lets pg_cron run the job now, and fails unless that
-- run succeeds. Earlier runs prove nothing, because a restore or a standby copies them from another
-- server.
--
-- pg_cron cannot start a job on request, so the job gets the shortest schedule until a run has
-- begun. All of that is one statement, which restores the schedule even if the client is gone.
DO $$
DECLARE
  job cron.job;
  role pg_catalog.text;
  earlier pg_catalog.int8;
  deadline pg_catalog.timestamptz;
  run cron.job_run_details;
  is_cancelled pg_catalog.bool := false;
BEGIN
  COMMIT; -- a new transaction can choose its isolation level, whatever the database's default is
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  SET LOCAL search_path = pg_catalog, pg_temp;
  -- Another setup must not take the shortest schedule for the job's own.
  PERFORM pg_advisory_lock(7236844159040310119);
  SELECT * INTO STRICT job FROM cron.job WHERE jobid = @job@;
  role := CASE WHEN current_setting('is_superuser')::boolean THEN job.username END;
  -- pg_cron starts no second run beside a running one, so we wait for that one.
  SELECT coalesce(max(runid), 0) INTO earlier
  FROM cron.job_run_details
  WHERE jobid = job.jobid
  AND NOT (status = 'running' AND job_pid IN (SELECT pid FROM pg_stat_activity));
  PERFORM cron.schedule_in_database(job.jobname::text,
    CASE WHEN string_to_array(substring(extversion FROM '^[0-9.]+'), '.')::integer[] >= '{1,5}'
      THEN '1 seconds' ELSE '* * * * *' END,
    job.command, job.database, role)
  FROM pg_extension WHERE extname = 'pg_cron';
  COMMIT;

  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  SET LOCAL search_path = pg_catalog, pg_temp;
  BEGIN
    deadline := clock_timestamp() + interval '150 seconds';
    WHILE run.runid IS NULL AND clock_timestamp() < deadline LOOP
      PERFORM pg_sleep(0.2);
      SELECT * INTO run
      FROM cron.job_run_details
      WHERE jobid = job.jobid AND runid > earlier
      ORDER BY runid
      LIMIT 1;
    END LOOP;
  EXCEPTION WHEN query_canceled THEN
    is_cancelled := true;
  END;
  -- Somebody may have changed or removed the job in the meantime.
  PERFORM cron.schedule_in_database(jobname::text, job.schedule, command, database, role, active)
  FROM cron.job AS j WHERE j.jobid = job.jobid;
  COMMIT;
  PERFORM pg_catalog.pg_advisory_unlock(7236844159040310119);

  IF is_cancelled THEN
    RAISE query_canceled USING MESSAGE = 'stopped waiting for the job';
  ELSIF run.runid IS NULL THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'pg_cron has recorded no run of the job',
      HINT = 'See whether the server''s log says why, and whether cron.log_run is on.';
  END IF;

  -- A first cleanup of many keys takes long, so this wait has no deadline and holds no snapshot.
  LOOP
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT * INTO STRICT run FROM cron.job_run_details WHERE runid = run.runid;
    EXIT WHEN run.status IN ('succeeded', 'failed');
    PERFORM pg_sleep(0.2);
    COMMIT;
  END LOOP;
  IF run.status = 'failed' THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the run of the job has failed',
      DETAIL = btrim(run.return_message, E' \n'),
      HINT = format('If the connection has failed, check that pg_hba.conf admits %I at %s, and '
        'that the server''s password file has its password. This command adds that of the '
        'restricted role if you run it on the server as its system user. '
        'See docs/production.md#with-pg_cron.',
        job.username, job.nodename);
  END IF;
END
$$;
