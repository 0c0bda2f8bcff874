-- Tells whether goose_made_it.sql may read goose_db_version. Even a read can run code of its
-- owner, so a superuser reads it only if it belongs to a superuser or to the owner of our tables.
SELECT pg_catalog.current_setting('is_superuser') = 'off' OR EXISTS (
  SELECT FROM pg_class AS history, pg_class AS ours
  WHERE history.oid = pg_catalog.to_regclass('goose_db_version')::oid
  AND ours.relnamespace = pg_catalog.to_regnamespace(
    pg_catalog.current_setting('idempotency_migrate.home'))::oid
  AND ours.relname IN ('principals', 'idempotency_keys')
  AND pg_catalog.pg_has_role(history.relowner, ours.relowner, 'MEMBER')
)
