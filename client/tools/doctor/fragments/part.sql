-- The table with its partitions.
part AS (
  SELECT c.oid, c.oid::regclass AS name, c.relkind, c.reloptions, c.relnamespace, c.relname
  FROM pg_class AS c
  WHERE c.oid IN (
    SELECT t.oid
    FROM key_table AS t
    UNION ALL SELECT relid
    FROM key_table AS t, pg_partition_tree(t.oid))
)
