-- Checks that current and future partitions exist, and expired ones have been dropped.
--
-- A partition is compared with the table's rows in its range; the server looks only into that one.
-- The cleanup waits for requests once per four empty partitions, so twelve are three waits in vain.
-- It empties no published partition that has keys. It adds no partition for an interval whose first
-- keys went to the default partition, so nothing can be done until the next one begins. A hashed or
-- random key (UUID versions 3, 4, 5 and 8) falls into any interval with the same chance. No index
-- begins with the key, and the role may not read a partition by name. So we sample the table in
-- each gap between partitions, which reads up to 32 MB of the default partition and no other. Few
-- keys are all read, so we see the intervals that they prevent. For many keys, their number gives
-- the share of such intervals.
WITH {key_table}, bound AS (
  SELECT format('%I.%I', n.nspname, c.relname) AS name, pg_get_expr(c.relpartbound, c.oid) AS text,
    c.oid
  FROM key_table AS t
  JOIN pg_inherits AS i ON i.inhparent = t.oid
  JOIN pg_class AS c ON c.oid = i.inhrelid
  JOIN pg_namespace AS n ON n.oid = c.relnamespace
), range AS (
  SELECT name,
    coalesce(substring(text FROM 'FROM \(''([0-9a-f-]+)''\)'),
      '00000000-0000-0000-0000-000000000000')::uuid AS first_key,
    coalesce(substring(text FROM 'TO \(''([0-9a-f-]+)''\)'),
      'ffffffff-ffff-ffff-ffff-ffffffffffff')::uuid AS end_key
  FROM bound WHERE text <> 'DEFAULT'
), partition AS (
  SELECT range.*,
    to_timestamp(('x0000' || translate(left(end_key::text, 13), '-', ''))::bit(64)::bigint
      / 1000.0) AS until,
    to_timestamp(('x0000' || translate(left(first_key::text, 13), '-', ''))::bit(64)::bigint
      / 1000.0) AS since
  FROM range
), past AS (
  SELECT (
    SELECT expires_at
    FROM {schema}.idempotency_keys
    WHERE key >= p.first_key AND key < p.end_key
    ORDER BY expires_at DESC
    LIMIT 1) AS last_expiry
  FROM key_table AS t, partition AS p WHERE p.until < now() - interval '1 hour' AND NOT t.hidden
), now_key AS (
  SELECT rpad(lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint), 12, '0'), 32,
    '0')::uuid AS key
), state AS (
  SELECT EXISTS (
    SELECT FROM partition, now_key
    WHERE key >= first_key AND key < end_key) AS has_now,
    EXISTS (SELECT FROM bound WHERE text = 'DEFAULT') AS has_default,
    (SELECT max(until) FROM partition) AS until,
    (SELECT min(since) FROM partition WHERE since > now()) AS next_begins,
    coalesce(current_setting('idempotency.partition_interval', true), '1d')::interval AS step
), gap AS (
  SELECT end_key AS first_key,
    coalesce(lead(first_key) OVER (ORDER BY end_key),
      'ffffffff-ffff-ffff-ffff-ffffffffffff') AS end_key
  FROM (
    SELECT first_key, end_key
    FROM range
    UNION ALL SELECT NULL, '00000000-0000-0000-0000-000000000000') AS range
), sample AS (
  SELECT least(1, 32e6 / greatest(pg_relation_size(bound.oid), 1))::real AS share,
    floor(extract(epoch FROM step) * 1000)::bigint AS step_ms,
    rpad(lpad(to_hex((extract(epoch FROM now() + interval '2 days') * 1000)::bigint), 12, '0'), 32,
      '0')::uuid AS horizon
  FROM key_table, bound, state WHERE text = 'DEFAULT' AND NOT hidden
), hashed AS (
  SELECT 1 - exp(-least(sum(step_ms / share) / 2 ^ 48, 10)) AS prevented_share,
    min(begins) FILTER (WHERE begins < k.expires_at
      AND begins + step_ms * interval '1 ms' > now()) AS prevented_at
  FROM sample, now_key JOIN gap ON gap.end_key > greatest(gap.first_key, now_key.key), LATERAL (
    SELECT expires_at, CASE WHEN key < horizon
      THEN to_timestamp(('x0000' || translate(left(key::text, 13), '-', ''))::bit(64)::bigint
        / step_ms * step_ms / 1000.0) END
        AS begins
    FROM {schema}.idempotency_keys TABLESAMPLE SYSTEM (100 * share) REPEATABLE (0)
    WHERE key >= gap.first_key AND key < gap.end_key AND expires_at > now()
    AND get_byte(uuid_send(key), 6) / 16 IN (3, 4, 5, 8)
    OFFSET 0) AS k
  HAVING count(*) > 0
)
SELECT 'ok',
  CASE WHEN NOT partitioned THEN 'the table is not partitioned'
    WHEN has_now THEN format('partitions up to %s', until)
  ELSE format('partitions from %s up to %s; until then, keys go to the default partition',
    next_begins, until) END,
  ''
FROM key_table, state
UNION ALL
SELECT problem.status, problem.found,
  format('CALL %I.idempotency_cleanup(NULL::integer);', t.schema)
FROM key_table AS t, state AS s, LATERAL (VALUES
  (CASE WHEN has_now THEN NULL
    WHEN NOT has_default THEN 'critical'
    WHEN next_begins IS NULL OR next_begins > now() + step THEN 'warning' END,
   CASE WHEN has_default
     THEN 'no partition covers the current time: new keys go to the default partition, '
       'whose rows are deleted one by one'
     ELSE 'no partition covers the current time: idempotency_begin fails' END),
  (CASE WHEN has_now AND until < now() + step THEN 'warning' END,
    format('the last partition ends at %s', until)),
  (CASE WHEN EXISTS (
     SELECT FROM past
     WHERE last_expiry < now() - interval '1 hour'
       - 2 * coalesce(current_setting('idempotency.cleanup_interval', true), '5min')::interval)
   AND NOT EXISTS (
     SELECT FROM pg_publication_tables
     WHERE schemaname = t.schema AND tablename = 'idempotency_keys')
   THEN 'warning' END, 'there are partitions whose keys have all expired')
) AS problem (status, found)
WHERE t.partitioned AND problem.status IS NOT NULL
UNION ALL
SELECT 'warning',
  CASE WHEN prevented_share >= 0.05
    THEN format('hashed keys prevent about %s%% of new partitions', round(100 * prevented_share))
    ELSE format('a hashed key prevents the partition that begins at %s', prevented_at) END
    || ': keys from that period go to the default partition',
  E'-- Messages, steps and random UUIDs cause this. '
  'Keep messages in a database without partitions, and have clients send UUIDv7.\n'
  '-- Do not delete live keys, because a retry would write twice. '
  'See docs/scaling.md#partitions.'
FROM hashed WHERE prevented_share >= 0.05 OR prevented_at IS NOT NULL
UNION ALL
SELECT 'warning', format('empty partitions that the cleanup could not drop: %s', count(*)),
  format(
    E'-- Run this at a quiet time, because new requests wait until the running ones have ended. '
    'Each call drops up to 50.\n'
    'BEGIN;\nSET LOCAL lock_timeout = ''5s'';\nLOCK TABLE ONLY %1$s;\n'
    'SELECT %2$I.idempotency_drop_partitions(%1$L::pg_catalog.regclass);\nCOMMIT;', t.name,
    t.schema)
FROM key_table AS t, past WHERE last_expiry IS NULL GROUP BY t.name, t.schema HAVING count(*) >= 12
{or_hidden_rows}
