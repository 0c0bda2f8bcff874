-- Checks that the installation works: it runs a request, and rolls it back.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  keys regclass := home || '.idempotency_keys';
  principal uuid := gen_random_uuid();
  -- The key is a UUIDv7 of this moment, like a real key. So the check fails if the table is
  -- partitioned and has no partition for today's keys.
  key uuid := lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0')
    || '70008000000000000000';
  -- We skip the test request if the application has policies or triggers on the table of keys,
  -- because they may expect a real request.
  is_guarded boolean := row_security_active(keys) OR EXISTS (
    SELECT FROM pg_trigger
    WHERE tgrelid = keys AND NOT tgisinternal AND tgname <> 'idempotency_check_completed');
  owner regrole := (SELECT relowner FROM pg_class WHERE oid = keys);
  trial text := format($trial$
    SELECT FROM %1$s.idempotency_begin(%2$L::uuid, %3$L::uuid, 'migrate'::text, sha256(''));
    SELECT FROM %1$s.idempotency_complete(%2$L::uuid, %3$L::uuid, 204)$trial$,
    home, principal, key);
BEGIN
  EXECUTE format('SELECT count(%s.idempotency_setting(name)) FROM unnest($1) AS name', home)
  USING '{key_ttl, key_format, wait_timeout, response_limit, reuse_status, error_url}'::text[];
  IF is_guarded OR NOT has_table_privilege(keys, 'INSERT') THEN
    RETURN;
  END IF;

  BEGIN
    -- The table's owner could put code into a default or a CHECK constraint, and our INSERT would
    -- run that code. So the request runs only with privileges that the owner has anyway.
    IF pg_has_role(owner, CURRENT_USER, 'MEMBER') THEN
      EXECUTE trial;
    -- Citus lets only one role use a table in a transaction, and the installer may have used it.
    ELSIF current_setting('is_superuser')::boolean
      AND to_regclass('pg_catalog.pg_dist_partition') IS NULL
    THEN
      EXECUTE format('CREATE FUNCTION pg_temp.idempotency_trial() RETURNS void '
        'LANGUAGE plpgsql SECURITY DEFINER AS %L', format('BEGIN EXECUTE %L; END', trial));
      EXECUTE format('ALTER FUNCTION pg_temp.idempotency_trial() OWNER TO %s', owner);
      PERFORM pg_temp.idempotency_trial();
    END IF;
    RAISE transaction_rollback;
  EXCEPTION
    -- Both errors mean that the trial claim above has worked. Its random principal does not exist,
    -- but PostgreSQL checks the foreign key last, after the table has accepted the key. We raise
    -- transaction_rollback ourselves, to undo the trial.
    WHEN foreign_key_violation OR transaction_rollback THEN
      NULL;
    -- The table's owner may lack EXECUTE on the extension's functions, which is not a fault.
    WHEN insufficient_privilege THEN
      NULL;
    -- Citus refuses a claim until its migration has run, which idempotency_install has just said.
    WHEN object_not_in_prerequisite_state THEN
      IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RAISE;
      END IF;
  END;
END
$$;
