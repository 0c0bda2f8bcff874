-- Checks that pg_idempotency is installed.
-- $1: the path of the script migrate
WITH {installed}, kept AS (  -- a table that outlived its extension
  SELECT n.nspname FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace
  WHERE c.relname = 'idempotency_keys' AND c.relkind IN ('r', 'p') AND {has_our_columns} LIMIT 1
)
SELECT CASE WHEN usable THEN 'ok' ELSE 'unknown' END,
  format('%s is installed in the schema %I%s',
    CASE WHEN portable THEN 'the SQL-only installation' ELSE 'pg_idempotency' END, nspname,
    CASE WHEN NOT usable THEN ', which this role may not use' END),
  CASE WHEN NOT usable THEN format('GRANT USAGE ON SCHEMA %I TO %I;', nspname, CURRENT_USER) END
FROM installed, has_schema_privilege(oid, 'USAGE') AS usable
UNION ALL
SELECT 'critical', 'pg_idempotency is not installed in this database', concat_ws(E'\n',
  CASE WHEN NOT EXISTS (SELECT FROM pg_available_extensions WHERE name = 'pg_idempotency')
    THEN format('$ sudo apt install postgresql-%s-pg-idempotency',
      current_setting('server_version_num')::integer / 10000) END,
  coalesce(
    (SELECT format(
      E'CREATE EXTENSION pg_idempotency SCHEMA %1$I;\nSELECT %1$I.idempotency_install();',
      nspname)
      FROM kept),
    -- the keys can reference it only from that schema
    CASE WHEN to_regclass('public.principals') IS NOT NULL THEN {migrate_up}
      ELSE {migrate_up} || ' --schema idempotency' END),
  '-- Then give your service and your job access: see docs/operating.md#access.')
WHERE NOT EXISTS (SELECT FROM installed)
