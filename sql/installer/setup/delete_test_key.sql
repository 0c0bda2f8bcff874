-- Step 5 of setup, in the application's database: deletes what add_test_key.sql has added, whose
-- output is in idempotency_migrate.test_key. It prints whether the job has deleted the key first.
DO $$
DECLARE
  test_key jsonb := current_setting('idempotency_migrate.test_key');
  as_owner text := current_setting('idempotency_migrate.as_owner');
  deleted bigint;
BEGIN
  EXECUTE format(as_owner, test_key ->> 'delete_key') INTO STRICT deleted;
  IF test_key ->> 'delete_principal' IS NOT NULL THEN
    EXECUTE format(as_owner, test_key ->> 'delete_principal');
  END IF;
  PERFORM set_config('idempotency_migrate.is_gone', (deleted = 0)::text, true);
END
$$;
SELECT current_setting('idempotency_migrate.is_gone');
