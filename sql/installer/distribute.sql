-- Distributes the table of keys over the Citus workers, by principal_id. migrations/migrate runs
-- this file in place of migration 00005. Unlike that migration, this file also works if the
-- application has already distributed the table "principals", or if the table of keys has no
-- foreign key.

-- With a foreign key to a reference table, Citus may use at most one connection per worker in the
-- whole transaction. The mode "sequential" ensures that.
SET LOCAL citus.multi_shard_modify_mode = 'sequential';
DO $$
DECLARE
  principals regclass;
  foreign_key text;
  placement record;
  colocate_with text := 'default';
BEGIN
  -- Refuse the SQL-only installation now. Citus would refuse its table later because of a trigger,
  -- and advise dropping the trigger. But that trigger keeps a key from committing without a
  -- response.
  IF pg_catalog.current_setting('idempotency_migrate.installed') = 'portable' THEN
    RAISE feature_not_supported USING
      MESSAGE = 'Citus needs the extension pg_idempotency',
      DETAIL = 'Citus cannot distribute the keys of the SQL-only installation.',
      HINT = 'Install the files of the extension on every node. Then run as a superuser: '
        'migrations/migrate extension CONNINFO, and this migration again.';
  END IF;

  SELECT confrelid, pg_get_constraintdef(oid) INTO principals, foreign_key
  FROM pg_constraint
  WHERE conrelid = 'idempotency_keys'::regclass::oid
  AND conname = 'idempotency_keys_principal_id_fkey';

  -- Citus wants foreign keys added after the tables are distributed.
  IF foreign_key IS NOT NULL THEN
    ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey;
    SELECT partmethod = 'h' AS is_distributed, partmethod = 'n' AND repmodel = 't' AS is_reference
    INTO placement
    FROM pg_dist_partition
    WHERE logicalrelid::oid = principals::oid;
    IF placement.is_distributed THEN
      colocate_with := principals;
    ELSIF placement.is_reference IS NOT TRUE THEN
      PERFORM pg_catalog.create_reference_table(principals);
    END IF;
  END IF;
  PERFORM pg_catalog.create_distributed_table(
    'idempotency_keys', 'principal_id', colocate_with => colocate_with);
  IF foreign_key IS NOT NULL THEN
    EXECUTE 'ALTER TABLE idempotency_keys ADD CONSTRAINT idempotency_keys_principal_id_fkey '
      || foreign_key;
  END IF;
END
$$;
