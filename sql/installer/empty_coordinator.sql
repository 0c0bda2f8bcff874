-- Deletes the copy of the keys that Citus leaves on the coordinator when it distributes the table,
-- because neither the cleanup nor idempotency_erase reaches that copy. The table may have been
-- distributed by a tool that does not delete the copy, such as goose. So this file runs in every
-- update.
DO $$
DECLARE
  keys regclass := to_regclass(current_setting('idempotency_migrate.home') || '.idempotency_keys');
BEGIN
  IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
    RETURN;
  END IF;
  IF pg_relation_size(keys) > 0
    AND EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = keys AND partmethod = 'h')
  THEN
    PERFORM truncate_local_data_after_distributing_table(keys);
    PERFORM set_config('idempotency_migrate.changes', concat_ws(E'\n',
      nullif(current_setting('idempotency_migrate.changes'), ''),
      'removed the old copy of the keys from the coordinator'), true);
  END IF;
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING 'the coordinator still has the responses from before the keys were distributed'
    USING DETAIL = SQLERRM || '.',
    HINT = format('As a superuser, run: SELECT truncate_local_data_after_distributing_table(%L);',
      keys);
END
$$;
