-- Step 3 of remove, in the database of pg_cron: unschedules the cleanup, and drops its restricted
-- role. It prints whether that role is left, and then what it did.
DO $$
DECLARE
  plan jsonb := current_setting('idempotency_migrate.plan');
  cleaner name := plan ->> 'cleaner';
  has_cron boolean := EXISTS (
    SELECT FROM pg_available_extensions
    WHERE name = 'pg_cron' AND installed_version IS NOT NULL
    AND has_schema_privilege(to_regnamespace('cron'), 'USAGE'));
  report text[] := '{}';
  job record;
  reason text;
BEGIN
  IF has_cron THEN
    FOR job IN
      SELECT * FROM cron.job
      WHERE database = plan ->> 'database'
      AND (jobname = plan ->> 'name' OR command ~ (plan ->> 'any_command'))
    LOOP
      PERFORM cron.unschedule(job.jobid);
      report := report || format('unscheduled the job "%s"', coalesce(job.jobname, job.command));
    END LOOP;
  END IF;

  IF to_regrole(quote_ident(cleaner)) IS NULL OR cleaner = CURRENT_USER THEN
    NULL;
  ELSIF NOT current_setting('is_superuser')::boolean THEN
    reason := 'Only a superuser can see whether it has a job.';
  ELSIF NOT current_setting('idempotency_migrate.is_our_role')::boolean THEN
    report := report || format('kept the role %I, which has another purpose', cleaner);
  ELSE
    BEGIN
      IF has_cron THEN
        IF EXISTS (SELECT FROM cron.job WHERE username = cleaner) THEN
          RAISE dependent_objects_still_exist USING DETAIL = 'It has other jobs in cron.job.';
        END IF;
        EXECUTE format('REVOKE ALL ON cron.job FROM %I', cleaner);
        EXECUTE format('REVOKE ALL ON SCHEMA cron FROM %I', cleaner);
      END IF;
      EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %I', plan ->> 'database', cleaner);
      EXECUTE format('DROP ROLE %I', cleaner);
      report := report || format('dropped the role %I', cleaner);
    EXCEPTION WHEN dependent_objects_still_exist THEN
      GET STACKED DIAGNOSTICS reason = PG_EXCEPTION_DETAIL;
      -- Its job and its privileges are gone, so the next run knows the role only by this comment.
      EXECUTE format('COMMENT ON ROLE %I IS %L', cleaner, plan ->> 'comment');
    END;
  END IF;

  IF reason IS NOT NULL THEN
    report := report || format(E'kept the role %I:\n%s', cleaner, reason);
  END IF;
  PERFORM set_config('idempotency_migrate.report',
    array_to_string((reason IS NOT NULL)::text || report, E'\n'), true);
END
$$;
SELECT current_setting('idempotency_migrate.report');
