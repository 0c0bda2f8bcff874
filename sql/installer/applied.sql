-- Lists the numbers of our migrations whose result is in the database, however it got there. We do
-- not trust a history table, because it could belong to the application, or list a table that
-- somebody has dropped since.
DO $$
DECLARE
  is_distributed boolean := false;
BEGIN
  IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
    is_distributed := EXISTS (
      SELECT FROM pg_catalog.pg_dist_partition
      WHERE partmethod = 'h'
      AND logicalrelid = to_regclass(
        current_setting('idempotency_migrate.home') || '.idempotency_keys'));
  END IF;
  PERFORM set_config('idempotency_migrate.is_distributed', is_distributed::text, true);
END
$$;

WITH installation AS (
  SELECT to_regclass(home || '.principals') AS principals, (
    SELECT attrelid
    FROM pg_attribute
    WHERE attrelid = to_regclass(home || '.idempotency_keys')
    AND attname IN ('principal_id', 'key', 'request_sha256', 'response_status', 'expires_at')
    GROUP BY attrelid
    HAVING count(*) = 5) AS keys
  FROM current_setting('idempotency_migrate.home') AS home
)
SELECT ARRAY(
  SELECT number
  FROM installation, LATERAL (VALUES
    -- A migration that we report as applied can be reverted, and reverting migration 1 drops the
    -- table principals. So if there is no table of keys, we report migration 1 only if that drop is
    -- safe: we have created principals, and the application has added no column.
    (1, keys IS NOT NULL
      OR (obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %'
        OR EXISTS (
          SELECT FROM pg_constraint
          WHERE conrelid = principals AND conname = 'made_by_pg_idempotency'))
      AND NOT EXISTS (
        SELECT FROM pg_attribute WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped)),
    (2, keys IS NOT NULL),
    (3, current_setting('idempotency_migrate.installed') <> 'none'),
    (4, EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = keys)),
    (5, current_setting('idempotency_migrate.is_distributed')::boolean)
  ) AS migration (number, is_applied)
  WHERE is_applied
)
