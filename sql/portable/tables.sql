-- The start of the SQL-only installation. It creates the tables before the functions, because it
-- puts a trigger on the table of keys.
SELECT @extschema@.idempotency_install_tables('@extschema@'::regnamespace);
SELECT @extschema@.idempotency_install_settings('@extschema@'::regnamespace);
SET LOCAL client_min_messages = warning; -- only now, so that the notice about pg_dump is shown

DO $$
BEGIN
  IF EXISTS (
    SELECT FROM pg_partitioned_table WHERE partrelid = '@extschema@.idempotency_keys'::regclass)
  THEN
    RAISE feature_not_supported USING MESSAGE = 'the table idempotency_keys is partitioned',
      DETAIL = 'Only the extension maintains partitions.',
      HINT = 'Run migrations/migrate down with the folder migrations/partitioned first.';
  END IF;
END
$$;
