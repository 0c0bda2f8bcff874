-- Step 2 of setup, after the installer: gives each service access. It adds a line for each change
-- to the setting idempotency_migrate.report.
DO $$
DECLARE
  home regnamespace := current_setting('idempotency_migrate.home');
  report text := current_setting('idempotency_migrate.report');
  service regrole;
  lacks_access boolean;
BEGIN
  FOR service IN
    SELECT quote_ident(string_to_table(current_setting('idempotency_migrate.services'), E'\n'))
  LOOP
    IF NOT has_database_privilege(service, current_database(), 'CONNECT') THEN
      EXECUTE format('GRANT CONNECT ON DATABASE %I TO %s', current_database(), service);
      report := report || format(E'granted CONNECT to %s\n', service);
    END IF;

    EXECUTE format('SELECT EXISTS (SELECT %s.idempotency_install_missing($1, $2, $3))', home)
    INTO lacks_access
    USING home, service, 'service'::text;
    IF lacks_access THEN
      EXECUTE format('SELECT %s.idempotency_grant($1, $2)', home) USING service, 'service'::text;
      report := report || format(E'gave %s access to the keys\n', service);
    END IF;
  END LOOP;
  PERFORM set_config('idempotency_migrate.report', report, true);
END
$$;
