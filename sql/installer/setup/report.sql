-- The end of step 2 of setup: says which installation the database has, and what has changed, in
-- the psql variable report.
SELECT concat_ws(E'\n',
  format('%s %s in the schema %s',
    CASE
      WHEN current_setting('idempotency_migrate.installed') = 'none' THEN 'installed'
      WHEN current_setting('idempotency_migrate.changes') = '' THEN 'kept'
      ELSE 'updated'
    END,
    CASE current_setting('idempotency_migrate.wanted')
      WHEN 'extension' THEN 'the extension'
      ELSE 'the SQL-only installation'
    END,
    current_setting('idempotency_migrate.home')),
  nullif(rtrim(current_setting('idempotency_migrate.report'), E'\n'), '')) AS report \gset
