-- Tells whether the table goose_db_version is the history of our migrations, and not that of the
-- application. The history is ours if the transaction that created one of our tables also recorded
-- that migration. A restore can write everything in one transaction, so the transaction that wrote
-- goose's first row does not count.
SELECT EXISTS (
  SELECT FROM goose_db_version AS recorded
  JOIN pg_catalog.pg_type AS made ON made.xmin = recorded.xmin
  WHERE made.typnamespace = pg_catalog.to_regnamespace(
    pg_catalog.current_setting('idempotency_migrate.home'))
  AND (made.typname, recorded.version_id)
    IN (('principals', 1), ('idempotency_keys', 2), ('idempotency_keys', 4))
  AND NOT EXISTS (SELECT FROM goose_db_version WHERE version_id = 0 AND xmin = recorded.xmin)
)
