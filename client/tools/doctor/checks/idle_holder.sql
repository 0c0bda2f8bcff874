-- Checks that no session holds a key while idle in a transaction for long.
-- $1: the longest time that is acceptable
WITH {held_key}, holder AS (
  SELECT h.pid, a.usename, a.state, now() - a.state_change AS idle
  FROM held AS h
  JOIN pg_stat_activity AS a ON a.pid = h.pid
)
SELECT 'ok', format('sessions that hold a key: %s, none idle for long', count(*)), '' FROM holder
UNION ALL
SELECT 'unknown',
  format('sessions that hold a key, and whose state this role may not see: %s', count(*)),
  format('GRANT pg_monitor TO %I;', CURRENT_USER)
FROM holder WHERE state IS NULL HAVING count(*) > 0
UNION ALL
SELECT 'warning',
  format('session %s of the role %I holds a key and has been idle in its transaction for %s', pid,
    usename, date_trunc('second', idle)),
  {end_if_idle}
FROM holder AS a WHERE state LIKE 'idle in transaction%' AND idle > $1::interval
