-- Tells whether the table goose_db_version is the history of our migrations, and not that of the
-- application. The history is ours if one transaction both created one of our tables and recorded
-- the number of the migration that creates it. A restore in a single transaction would pass that
-- test too. So that transaction must not also have written the row of version 0: a restore does,
-- whereas goose commits that row before any migration.
SELECT EXISTS (
  SELECT FROM goose_db_version AS recorded
  JOIN pg_catalog.pg_type AS made ON made.xmin = recorded.xmin
  WHERE made.typnamespace = pg_catalog.to_regnamespace(
    pg_catalog.current_setting('idempotency_migrate.home'))::oid
  AND (made.typname, recorded.version_id)
    IN (('principals', 1), ('idempotency_keys', 2), ('idempotency_keys', 4))
  AND NOT EXISTS (SELECT FROM goose_db_version WHERE version_id = 0 AND xmin = recorded.xmin)
)
