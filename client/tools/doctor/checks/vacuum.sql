-- Checks that autovacuum is on, and no old transaction blocks it.
-- $1: how long a transaction may keep dead rows
--
-- Vacuum removes dead rows when nobody can see them any more. Ten thousand do no harm. A standby
-- reports only how many transactions it is behind, and not for how long. A healthy one reports
-- every ten seconds, so we warn only if it is far behind, and both that distance and the dead rows
-- are large for this table.
WITH {key_table}, {part}, dead AS (
  SELECT sum(pg_stat_get_dead_tuples(oid)) AS rows, sum(pg_stat_get_live_tuples(oid)) AS live_rows
  FROM part HAVING sum(pg_stat_get_dead_tuples(oid)) >= 10000
), standby AS (
  SELECT max(age(xid)) AS behind
  FROM (
    SELECT backend_xmin
    FROM pg_stat_replication
    UNION ALL SELECT xmin
    FROM pg_replication_slots
    WHERE active) AS held (xid)
)
SELECT 'ok',
  CASE WHEN behind IS NULL THEN 'autovacuum is on, and nothing keeps it from removing dead rows'
  ELSE format(
    'autovacuum is on, and can remove dead rows except those of the last %s transactions, '
    'which a standby keeps',
    behind) END,
  ''
FROM standby
UNION ALL
SELECT 'warning',
  format(
    'a standby prevents vacuuming the dead rows of the last %s transactions, '
    'and the table has %s dead rows',
    behind, rows),
  '-- This comes from hot_standby_feedback. On the standby, '
  'look for an old transaction in pg_stat_activity, or for lagging replay.'
FROM dead, standby WHERE behind > 100000 AND least(behind, rows) > live_rows / 2
UNION ALL
SELECT 'warning', name || ' is off: nothing removes dead rows, and the table grows',
  '-- Turn it on for the whole server, or vacuum the table regularly yourself.'
FROM pg_settings WHERE name IN ('autovacuum', 'track_counts') AND setting = 'off'
UNION ALL
SELECT 'warning',
  format('autovacuum is off for %s: nothing removes its dead rows, and it grows', name),
  format('ALTER TABLE %s RESET (autovacuum_enabled);', name)
FROM part
WHERE EXISTS (
  SELECT FROM pg_options_to_table(reloptions)
  WHERE option_name = 'autovacuum_enabled' AND NOT option_value::boolean)
UNION ALL
SELECT 'unknown', 'cannot tell which transaction prevents vacuuming dead rows',
  format('GRANT pg_monitor TO %I;', CURRENT_USER)
FROM dead WHERE NOT pg_has_role('pg_read_all_stats', 'USAGE')
UNION ALL
SELECT 'warning',
  format(
    'session %s of the role %I prevents vacuuming %s dead rows: its transaction began %s ago, '
    'and is %s: %s',
  a.pid, a.usename, dead.rows, date_trunc('second', now() - a.xact_start), a.state,
  left(a.query, 200)),
  {end_if_idle}
FROM dead, pg_stat_activity AS a
WHERE a.datname = current_database() AND a.pid <> pg_backend_pid()
AND a.backend_type <> 'autovacuum worker'
AND (a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL)
AND now() - a.xact_start > $1::interval
AND NOT EXISTS (SELECT FROM pg_stat_progress_vacuum AS v WHERE v.pid = a.pid)
UNION ALL
SELECT 'warning',
  format(
    'the prepared transaction %L of the role %I prevents vacuuming %s dead rows, '
    'and was prepared at %s',
    gid, owner, dead.rows, prepared),
  {end_prepared}
FROM dead, pg_prepared_xacts WHERE database = current_database() AND now() - prepared > $1::interval
UNION ALL
SELECT 'warning',
  format('the replication slot %I prevents vacuuming %s dead rows, and is inactive', slot_name,
    dead.rows),
  '-- Restart the standby that uses this slot. If the standby is gone for good, drop the slot.'
FROM dead, pg_replication_slots WHERE xmin IS NOT NULL AND NOT active
