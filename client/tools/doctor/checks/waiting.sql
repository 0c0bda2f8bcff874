-- Checks that no retry waits for long.
-- $1: the longest time that is acceptable
SELECT 'ok', format('retries waiting for the original request: %s, none for long', count(*)), ''
FROM {schema}.idempotency_waiting
UNION ALL
SELECT 'warning',
  format('retries waiting for session %s: %s, the longest for %s', blocker, count(*),
    date_trunc('second', max(now() - waiting_since)))
    || coalesce('; the session is ' || a.state || ': ' || left(a.query, 200), ''),
  CASE WHEN blocker = 0
    THEN 'SELECT gid, prepared, owner FROM pg_prepared_xacts WHERE database = current_database();'
    ELSE {end_if_idle} END
FROM {schema}.idempotency_waiting, unnest(blocked_by) AS blocker
LEFT JOIN pg_stat_activity AS a ON a.pid = blocker
GROUP BY blocker, a.pid, a.state, a.query HAVING max(now() - waiting_since) > $1::interval
