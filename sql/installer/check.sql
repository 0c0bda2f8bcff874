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
  -- The table's owner could put code into a default or a CHECK constraint, and our INSERT would run
  -- that code with the caller's privileges. So we run the test request only if the owner is a
  -- member of the caller's role, and thus has nothing to gain.
  is_trusted boolean := (
    SELECT pg_has_role(relowner, CURRENT_USER, 'MEMBER') FROM pg_class WHERE oid = keys);
BEGIN
  EXECUTE format('SELECT count(%s.idempotency_setting(name)) FROM unnest($1) AS name', home)
  USING '{key_ttl, key_format, wait_timeout, response_limit, reuse_status, error_url}'::text[];
  IF is_guarded OR NOT is_trusted OR NOT has_table_privilege(keys, 'INSERT') THEN
    RETURN;
  END IF;

  BEGIN
    EXECUTE format(
      'SELECT %1$s.idempotency_begin($1, $2, $3, %1$s.idempotency_fingerprint($4, $5))', home)
    USING principal, key, 'migrate', 'POST', '/';
    EXECUTE format('SELECT %s.idempotency_complete($1, $2, 204)', home) USING principal, key;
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
