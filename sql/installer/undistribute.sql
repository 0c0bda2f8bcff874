-- Undoes distribute.sql. If the table principals is not ours, it stays as it is.
SET LOCAL citus.multi_shard_modify_mode = 'sequential';
DO $$
DECLARE
  principals regclass;
  foreign_key text;
  -- Find out first whether we have created the table principals. idempotency_own_principals needs
  -- the foreign key for that, and we drop the foreign key below.
  is_ours boolean := idempotency_own_principals() IS NOT NULL;
BEGIN
  SELECT confrelid, pg_get_constraintdef(oid) INTO principals, foreign_key
  FROM pg_constraint
  WHERE conrelid = 'idempotency_keys'::regclass::oid
  AND conname = 'idempotency_keys_principal_id_fkey';

  ALTER TABLE idempotency_keys DROP CONSTRAINT IF EXISTS idempotency_keys_principal_id_fkey;
  PERFORM pg_catalog.undistribute_table('idempotency_keys');
  IF foreign_key IS NULL THEN
    RETURN;
  END IF;
  IF is_ours THEN
    PERFORM pg_catalog.undistribute_table(principals);
  END IF;
  EXECUTE 'ALTER TABLE idempotency_keys ADD CONSTRAINT idempotency_keys_principal_id_fkey '
    || foreign_key;
END
$$;
