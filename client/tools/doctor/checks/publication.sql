-- Checks that logical replication will include future partitions.
WITH {key_table}, {part}
SELECT 'ok',
  CASE WHEN partitioned THEN 'no publication lists the partitions individually'
    ELSE 'the table is not partitioned' END,
  ''
FROM key_table
UNION ALL
SELECT 'warning',
  format(
    'the publication %I lists the partitions individually: '
    'its subscribers will stop when the cleanup adds the next partition',
    pubname),
  E'-- Decide whether to set its option publish_via_partition_root, '
  'which affects all its partitioned tables.\n'
  '-- Drop its subscriptions first, or they lose changes. Create them again afterwards, '
  'with empty tables.'
FROM key_table AS t, pg_publication AS p
WHERE t.partitioned AND NOT p.pubviaroot AND EXISTS (
  SELECT FROM pg_publication_tables AS published JOIN part ON part.relname = published.tablename
  JOIN pg_namespace AS n ON n.oid = part.relnamespace AND n.nspname = published.schemaname
  WHERE published.pubname = p.pubname)
