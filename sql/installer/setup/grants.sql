-- Step 2 of setup, after the installer: the grants to roles other than ours. An installation that
-- has its privileges gets none of them, because an operator may have revoked them on purpose.
DO $$
DECLARE
  home regnamespace := current_setting('idempotency_migrate.home');
  database_owner regrole := (SELECT datdba FROM pg_database WHERE datname = current_database());
  keys regclass := home || '.idempotency_keys';
  own_principals regclass;
  for_dumps text;
BEGIN
  -- A handler may switch to any role, which then calls idempotency_mark. But USAGE on a schema that
  -- we share would also open the functions of the application.
  IF current_setting('idempotency_migrate.lacks_grants')::boolean
    AND home::text <> 'public'
    AND NOT has_schema_privilege('public', home, 'USAGE')
    AND NOT EXISTS (
      SELECT FROM (
        SELECT proname FROM pg_proc WHERE pronamespace = home
        UNION ALL
        SELECT relname FROM pg_class WHERE relnamespace = home) AS object (name)
      WHERE name !~ '^idempotency_' AND name NOT IN ('principals', 'principals_pkey'))
  THEN
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO PUBLIC', home);
  END IF;

  IF has_table_privilege(database_owner, keys, 'SELECT') THEN
    RETURN;
  END IF;
  EXECUTE format('SELECT %s.idempotency_own_principals()', home) INTO own_principals;
  for_dumps := concat(
    CASE WHEN NOT has_schema_privilege(database_owner, home, 'USAGE')
      THEN format('GRANT USAGE ON SCHEMA %s TO pg_database_owner; ', home) END,
    format('GRANT SELECT ON %s TO pg_database_owner;', concat_ws(', ', own_principals, keys,
      CASE WHEN current_setting('idempotency_migrate.wanted') = 'portable'
        THEN home || '.idempotency_settings' END)));
  IF current_setting('idempotency_migrate.lacks_grants')::boolean THEN
    EXECUTE for_dumps;
  ELSE
    PERFORM set_config('idempotency_migrate.report', format(
      E'%s%s may not read the keys. If that role makes your backups, run: %s\n',
      current_setting('idempotency_migrate.report'), database_owner, for_dumps), true);
  END IF;
END
$$;
