-- Prints the database of pg_cron. It puts what identifies this database's job and its restricted
-- role into the setting idempotency_migrate.identity, as JSON.

-- A role that may not read the setting tries pg_cron's default.
SELECT coalesce(
  (SELECT setting FROM pg_settings WHERE name = 'cron.database_name'),
  (SELECT current_database() FROM pg_available_extensions
    WHERE name = 'pg_cron' AND installed_version IS NOT NULL),
  'postgres');

SELECT set_config('idempotency_migrate.identity', jsonb_build_object(
  'database', current_database(),
  'name', ('idempotency_cleanup ' || current_database())::name,
  -- The application may have a procedure of that name in another schema.
  'any_command', format('^CALL (%s[.])%sidempotency_cleanup[(][^;]*[)];?$',
    regexp_replace(home, '\W', '\\\&', 'g'), CASE home WHEN 'public' THEN '?' END),
  'cleaner', cleaner,
  -- The comment identifies the role on another server, and after its database was dropped.
  'comment', format('Deletes the expired idempotency keys of the database %s.', current_database()),
  -- This is how the role's line in a password file begins.
  'line_start', format('*:*:%s:%s:', regexp_replace(current_database(), '[:\\]', '\\\&', 'g'),
    regexp_replace(cleaner, '[:\\]', '\\\&', 'g')),
  'is_worker', EXISTS (
    SELECT FROM pg_proc, aclexplode(proacl)
    WHERE oid = to_regprocedure(home || '.idempotency_cleanup(integer)')
    AND grantee = to_regrole(quote_ident(cleaner)) AND grantee <> proowner))::text, true)
FROM current_setting('idempotency_migrate.cleaner') AS cleaner,
  current_setting('idempotency_migrate.home') AS home \gset
