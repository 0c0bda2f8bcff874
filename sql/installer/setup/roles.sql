-- Step 2 of setup, before the installer: gives each service the group role idempotency_app. It adds
-- a line for each change to the setting idempotency_migrate.report.
DO $$
DECLARE
  report text := current_setting('idempotency_migrate.report');
  service name;
  group_role name;
BEGIN
  FOREACH service IN ARRAY string_to_array(current_setting('idempotency_migrate.services'), E'\n')
  LOOP
    -- A service that installs for itself needs no grant, and may be unable to create roles.
    CONTINUE WHEN pg_has_role(service, CURRENT_USER, 'USAGE');
    IF NOT has_database_privilege(service, current_database(), 'CONNECT') THEN
      EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), service);
      report := report || format(E'granted CONNECT to %I\n', service);
    END IF;

    CONTINUE WHEN pg_has_role(service, to_regrole('idempotency_app'), 'USAGE');
    BEGIN
      FOREACH group_role IN ARRAY ARRAY['idempotency_app', 'idempotency_worker'] LOOP
        CONTINUE WHEN to_regrole(group_role) IS NOT NULL;
        EXECUTE format('CREATE ROLE %I NOLOGIN', group_role);
        report := report || format(E'created the role %I\n', group_role);
      END LOOP;
      EXECUTE format('GRANT idempotency_app TO %I', service);
    EXCEPTION WHEN insufficient_privilege THEN
      RAISE insufficient_privilege USING
        MESSAGE = format('you may not grant idempotency_app to %I', service),
        HINT = 'Let an administrator do that first: see docs/setup.md#without-the-extension.';
    END;
    IF NOT pg_has_role(service, 'idempotency_app', 'USAGE') THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = format('the role %I does not inherit the privileges of its groups', service),
        HINT = 'If your service switches to another role, name that role with --service.';
    END IF;
    report := report || format(E'granted idempotency_app to %I\n', service);
  END LOOP;
  PERFORM set_config('idempotency_migrate.report', report, true);
END
$$;
