-- Step 3 of setup, in the database of pg_cron: schedules the cleanup, or completes the job that is
-- there. It reads the setting idempotency_migrate.plan, which plan_job.sql has printed. It sets
-- idempotency_migrate.job to the job's id, and idempotency_migrate.has_cleaner to whether the job
-- has the restricted role. It adds its changes to idempotency_migrate.report.

-- Finds the job: one with our command, or with our name and role. A running job of a superuser does
-- not count, because the cleanup should have a restricted role.
SELECT set_config('idempotency_migrate.job', coalesce((
  SELECT jobid::text
  FROM cron.job, CAST(current_setting('idempotency_migrate.plan') AS jsonb) AS plan
  WHERE database = plan ->> 'database' AND jobname <> ''
  AND (plan -> 'equal_commands' ? command
    OR jobname = plan ->> 'name' AND username IN (plan ->> 'cleaner', CURRENT_USER))
  AND NOT (active AND username IN (SELECT rolname FROM pg_roles WHERE rolsuper))
  ORDER BY active DESC, username = plan ->> 'cleaner' DESC, jobid
  LIMIT 1), ''), true) \gset

-- The job's role. Only a superuser may schedule a job for another role.
DO $$
DECLARE
  plan jsonb := current_setting('idempotency_migrate.plan');
  cleaner name := plan ->> 'cleaner';
  existing regrole := to_regrole(quote_ident(cleaner));
  job cron.job := (
    SELECT j FROM cron.job AS j WHERE jobid::text = current_setting('idempotency_migrate.job'));
BEGIN
  IF NOT job.active THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = format('the job "%s" is switched off, and stays off', job.jobname),
      HINT = format('To switch it on, run in the database %I: '
        'SELECT cron.alter_job(%s, active => true);', current_database(), job.jobid);
  ELSIF job.username <> cleaner THEN
    RETURN;
  ELSIF NOT current_setting('is_superuser')::boolean THEN
    IF job.jobid IS NULL AND existing IS NOT NULL AND cleaner <> CURRENT_USER THEN
      RAISE insufficient_privilege USING
        MESSAGE = format('the role %s may have a job already, which you cannot see', existing),
        HINT = 'An administrator can look into cron.job. If the job is there, pass --no-job. '
          'Otherwise, let them schedule it: see man pg_idempotency, section BY HAND.';
    END IF;
    RETURN;
  END IF;

  IF existing IS NULL THEN
    EXECUTE format('CREATE ROLE %I LOGIN', cleaner);
    PERFORM set_config('idempotency_migrate.report', format(
      E'%screated the role %I\n', current_setting('idempotency_migrate.report'), cleaner), true);
  ELSIF NOT current_setting('idempotency_migrate.is_our_role')::boolean THEN
    RAISE duplicate_object USING MESSAGE = format('the role %s has another purpose', existing),
      DETAIL = 'The job''s role can read every stored response, and must not be able to become a '
        'superuser.',
      HINT = 'Rename that role, or give the job another one: '
        'see man pg_idempotency, section BY HAND.';
  END IF;
  IF shobj_description(to_regrole(quote_ident(cleaner)), 'pg_authid') IS NULL THEN
    EXECUTE format('COMMENT ON ROLE %I IS %L', cleaner, plan ->> 'comment');
  END IF;
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', plan ->> 'database', cleaner);
  -- A job without its role stops all jobs of pg_cron. PUBLIC has this privilege already, but now
  -- PostgreSQL refuses to drop the role, even after the application's database is gone.
  EXECUTE format('GRANT SELECT ON cron.job TO %I', cleaner);
END
$$;

-- The job itself. idempotency_schedule_cleanup has the same schedules.
DO $$
DECLARE
  plan jsonb := current_setting('idempotency_migrate.plan');
  is_superuser boolean := current_setting('is_superuser');
  seconds integer := plan ->> 'seconds';
  has_seconds boolean := current_setting('idempotency_migrate.has_seconds');
  wanted text := CASE
    WHEN seconds < 60 AND has_seconds THEN seconds || ' seconds'
    WHEN seconds = 86400 THEN '0 0 * * *'
    WHEN seconds % 3600 = 0 AND 86400 % seconds = 0 THEN format('0 */%s * * *', seconds / 3600)
    WHEN seconds % 60 = 0 AND 3600 % seconds = 0 THEN format('*/%s * * * *', seconds / 60)
  END;
  -- Any other schedule, such as a time of day, is the operator's choice, and stays.
  plain_interval text := '^(\d+ seconds|(\*(/\d+)? \*|0 \*/\d+|0 0) \* \* \*)$';
  job cron.job := (
    SELECT j FROM cron.job AS j WHERE jobid::text = current_setting('idempotency_migrate.job'));
  done text := 'kept';
BEGIN
  IF job.jobid IS NULL
    OR job.schedule ~ plain_interval AND job.schedule IS DISTINCT FROM wanted
  THEN
    IF wanted IS NULL THEN
      RAISE invalid_parameter_value USING
        MESSAGE = 'idempotency.cleanup_interval has no cron schedule',
        DETAIL = format('It is %s seconds.', seconds),
        HINT = 'Set it to minutes that divide an hour, or to hours that divide a day.';
    END IF;
    done := CASE WHEN job.jobid IS NULL THEN 'scheduled' ELSE format(
      E'the schedule was %s, which is not idempotency.cleanup_interval\nrescheduled', job.schedule)
    END;
    EXECUTE current_setting('idempotency_migrate.scheduler') INTO job.jobid
    USING coalesce(job.jobname::text, plan ->> 'name'), wanted,
      coalesce(job.command, plan ->> 'command'), plan ->> 'database',
      coalesce(job.username, plan ->> 'cleaner');
    SELECT * INTO job FROM cron.job AS j WHERE j.jobid = job.jobid;
  END IF;

  -- A restored job still has the port of the old server.
  IF is_superuser AND job.nodeport <> current_setting('port')::integer THEN
    UPDATE cron.job AS j SET nodeport = current_setting('port')::integer WHERE j.jobid = job.jobid;
    done := 'corrected the port of';
  ELSIF job.username = CURRENT_USER AND job.nodeport <> current_setting('port')::integer THEN
    -- Only a superuser may change cron.job, but a new job gets the port of this server.
    PERFORM cron.unschedule(job.jobid);
    EXECUTE current_setting('idempotency_migrate.scheduler') INTO job.jobid
    USING job.jobname::text, job.schedule, job.command, job.database;
    done := 'corrected the port of';
  END IF;
  PERFORM set_config('idempotency_migrate.job', job.jobid::text, true),
    set_config('idempotency_migrate.has_cleaner',
      (is_superuser AND job.username = plan ->> 'cleaner')::text, true),
    set_config('idempotency_migrate.report', format('%s%s the job "%s": %s, as %I',
      current_setting('idempotency_migrate.report'), done, job.jobname, job.schedule, job.username),
      true);
END
$$;
