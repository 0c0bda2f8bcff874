-- Checks that the installation works: it runs a request, and rolls it back.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  keys regclass := home || '.idempotency_keys';
  principal uuid := gen_random_uuid();
  -- A UUIDv7 of this moment, for which a partitioned table needs a partition.
  key uuid := lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0')
    || '70008000000000000000';
  -- The application's policies and triggers may expect a real request, so they rule out the trial.
  is_guarded boolean := row_security_active(keys) OR EXISTS (
    SELECT FROM pg_trigger
    WHERE tgrelid = keys AND NOT tgisinternal AND tgname <> 'idempotency_check_completed');
  -- If the table has another owner, its defaults and checks must not run with our privileges.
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
    -- Our principal does not exist. But PostgreSQL checks the foreign key last, so the table has
    -- accepted the row by then.
    WHEN foreign_key_violation OR transaction_rollback THEN
      NULL;
    -- The owner of the table need not be allowed to call the extension.
    WHEN insufficient_privilege THEN
      NULL;
  END;
END
$$;
