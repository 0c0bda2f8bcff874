-- Step 3 of remove, in the database of pg_cron: unschedules the cleanup, and drops its restricted
-- role. It prints the state of that role, and then what it did. The states are:
--
--   unused   the role is gone, or only copies of this database have privileges for it
--   foreign  the role has another purpose
--   left     the operator has to remove what keeps the role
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
  state text := 'unused';
  copies text;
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

  IF to_regrole(quote_ident(cleaner)) IS NULL THEN
    NULL;
  ELSIF cleaner = CURRENT_USER THEN
    state := 'foreign';
  ELSIF NOT current_setting('is_superuser')::boolean THEN
    reason := 'Only a superuser can see whether it has a job.';
  ELSIF NOT current_setting('idempotency_migrate.is_our_role')::boolean THEN
    state := 'foreign';
    report := report || format('kept the role %I, which has another purpose', cleaner);
  ELSE
    -- If the role stays without its job and its privileges, the next run knows it by this comment.
    EXECUTE format('COMMENT ON ROLE %I IS %L', cleaner, plan ->> 'comment');
    BEGIN
      IF has_cron THEN
        IF EXISTS (SELECT FROM cron.job WHERE username = cleaner) THEN
          RAISE dependent_objects_still_exist USING DETAIL = 'It has other jobs in cron.job.';
        END IF;
        EXECUTE format('REVOKE ALL ON cron.job FROM %I', cleaner);
        EXECUTE format('REVOKE ALL ON SCHEMA cron FROM %I', cleaner);
      END IF;
      EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %I', plan ->> 'database', cleaner);
      -- A copy of the database has copied the role's privileges, which are not ours to revoke.
      SELECT string_agg(DISTINCT quote_ident(datname), ', ') INTO copies
      FROM pg_shdepend
      LEFT JOIN pg_database AS d ON d.oid = dbid OR (d.tableoid, d.oid) = (classid, objid)
      WHERE refclassid = 'pg_authid'::regclass AND refobjid = to_regrole(quote_ident(cleaner))
      HAVING every((deptype <> 'o' AND datname <> plan ->> 'database') IS TRUE);
      IF copies IS NULL THEN
        EXECUTE format('DROP ROLE %I', cleaner);
        report := report || format('dropped the role %I', cleaner);
      ELSE
        report := report || format('kept the role %I, which has privileges in the database %s',
          cleaner, copies);
      END IF;
    EXCEPTION WHEN dependent_objects_still_exist THEN
      GET STACKED DIAGNOSTICS reason = PG_EXCEPTION_DETAIL;
    END;
  END IF;

  IF reason IS NOT NULL THEN
    state := 'left';
    report := report || format(E'kept the role %I:\n%s', cleaner, reason);
  END IF;
  PERFORM set_config('idempotency_migrate.report', array_to_string(state || report, E'\n'), true);
END
$$;
SELECT current_setting('idempotency_migrate.report');
