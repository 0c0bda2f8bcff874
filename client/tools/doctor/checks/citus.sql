-- Checks that with Citus, a key commits together with the writes of its request.
-- $1: the folder of the migrations
--
-- Citus commits a worker before the coordinator, and in two phases only if it knows that both have
-- written.
WITH {key_table}, placement AS (
  SELECT t.oid, t.name, t.partitioned, n.portable, p.logicalrelid IS NOT NULL AS is_managed,
    p.partmethod IS NOT DISTINCT FROM 'h' AS is_distributed,
    EXISTS (SELECT FROM pg_dist_partition WHERE colocationid <> 0) AS has_tables_on_workers
  FROM installed AS n, key_table AS t LEFT JOIN pg_dist_partition AS p ON p.logicalrelid = t.oid
)
SELECT 'ok', 'Citus manages every table, so a key commits together with the writes of its request',
  ''
UNION ALL
SELECT CASE WHEN is_unsafe THEN 'critical' ELSE 'warning' END,
  concat(CASE WHEN portable THEN 'Citus needs the extension, and this is the SQL-only installation'
      ELSE format('Citus needs its migration: %s is not distributed', name) END,
    CASE WHEN is_unsafe AND portable THEN '. A retry can repeat a write on a worker'
      WHEN is_unsafe THEN '. Until then, each request with a key fails'
      WHEN NOT has_tables_on_workers
        THEN '. Change that before you distribute a table' END),
  concat_ws(E'\n',
    CASE WHEN portable
      THEN format(
        E'-- Every node needs the files of the extension.\n$ %s/migrate extension "$CONNINFO"',
        $1::text) END,
    CASE WHEN partitioned
      THEN format(
        E'-- Distributed keys cannot have partitions.\n'
        '$ %1$s/migrate down "$CONNINFO" %1$s/partitioned',
        $1::text) END,
    format(
      E'-- Requests wait while this copies the keys to the workers.\n'
      '$ %1$s/migrate up "$CONNINFO" %1$s/citus',
      $1::text))
FROM placement,
  LATERAL (SELECT has_tables_on_workers AND (portable OR NOT is_managed)) AS risk (is_unsafe)
WHERE NOT is_distributed
UNION ALL
SELECT 'warning',
  'the coordinator still has the responses from before the keys were distributed, '
  'and neither the cleanup nor an erasure reaches them',
  format('$ %s/migrate up "$CONNINFO"', $1::text)
FROM placement WHERE is_distributed AND pg_relation_size(oid) > 0
UNION ALL
SELECT 'warning',
  format(
    'tables that Citus does not manage: %s. If a handler writes to such a table, '
    'its key can commit without that write',
    count(*)),
  string_agg(
    format('SELECT citus_add_local_table_to_metadata(%L, cascade_via_foreign_keys => true);',
      c.oid::regclass),
    E'\n'
    ORDER BY c.oid)
FROM pg_class AS c
WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't'
AND EXISTS (SELECT FROM placement WHERE is_managed)
AND c.oid >= 16384  -- not of the system
AND c.relname <> 'idempotency_settings'  -- no handler writes to it
AND c.oid NOT IN (SELECT logicalrelid FROM pg_dist_partition)
AND NOT relation_is_a_known_shard(c.oid)
AND NOT EXISTS (
  SELECT FROM pg_depend
  WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
HAVING count(*) > 0
