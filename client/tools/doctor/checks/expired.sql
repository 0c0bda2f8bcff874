-- Checks that the cleanup keeps up.
--
-- idempotency_stats reads the index on expires_at, and stops counting at 10,000. Keys wait for
-- their partition as long as extension/keys/cleanup.cpp lets them.
WITH {key_table}, lag AS (
  SELECT now() - stats.earliest_expiry AS lag,
    CASE WHEN stats.expired < 10000 THEN stats.expired::text ELSE '10,000 or more' END AS expired,
    greatest(2 * coalesce(current_setting('idempotency.cleanup_interval', true), '5min')::interval,
      interval '1 minute') AS allowed,
    CASE WHEN partitioned
      THEN coalesce(current_setting('idempotency.partition_interval', true),
        '6h')::interval + '24 hours'
      ELSE '0' END AS for_partition,
    stats.expired IS DISTINCT FROM 0 AND stats.earliest_expiry IS NULL AS has_given_up
  FROM key_table, {schema}.idempotency_stats() AS stats
)
SELECT 'ok',
  format('expired keys waiting for the cleanup: %s', expired)
    || CASE WHEN partitioned THEN '; most are removed when their partition is dropped' ELSE '' END,
  ''
FROM key_table, lag
UNION ALL
SELECT 'unknown',
  'the expired keys could not be counted in time, '
  'which can happen when an old transaction prevents vacuuming many deleted keys',
  format(
    E'-- If the vacuum check reports an old transaction, end that transaction first.\nVACUUM %s;',
    name)
FROM key_table, lag WHERE has_given_up
UNION ALL
SELECT CASE WHEN lag > for_partition + '1 day' THEN 'critical' ELSE 'warning' END,
  format('the cleanup does not keep up; expired keys: %s, the oldest %s ago', expired,
    date_trunc('second', lag)),
  format('CALL %I.idempotency_cleanup(NULL::integer);', schema)
FROM key_table, lag WHERE lag > for_partition + allowed AND NOT hidden
{or_hidden_rows}
