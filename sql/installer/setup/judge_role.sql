-- In the database of pg_cron: decides whether the role that has the name of the job's role is ours,
-- in the setting idempotency_migrate.is_our_role. setup and remove touch no other role.
DO $$
DECLARE
  plan jsonb := current_setting('idempotency_migrate.plan');
  cleaner regrole := to_regrole(quote_ident(plan ->> 'cleaner'));
  has_job boolean := false;
BEGIN
  IF current_setting('is_superuser')::boolean
    AND (SELECT installed_version FROM pg_available_extensions WHERE name = 'pg_cron') IS NOT NULL
  THEN
    has_job := EXISTS (
      SELECT FROM cron.job
      WHERE username = plan ->> 'cleaner' AND database = plan ->> 'database'
      AND command ~ (plan ->> 'any_command'));
  END IF;
  PERFORM set_config('idempotency_migrate.is_our_role', ((
    NOT EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(cleaner, oid, 'MEMBER'))
    AND ((plan ->> 'is_worker')::boolean
      -- Whoever creates a role can give it a comment or a job, but is then a member of it.
      OR (has_job OR shobj_description(cleaner, 'pg_authid') = plan ->> 'comment')
      AND NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = cleaner))) IS TRUE)::text, true);
END
$$;
