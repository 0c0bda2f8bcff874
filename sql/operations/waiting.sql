-- The view of the requests that wait for a key.

CREATE VIEW @extschema@.idempotency_waiting WITH (security_invoker = true) AS
SELECT
  waiting.pid,
  activity.usename AS role,
  activity.application_name,
  activity.client_addr,
  waiting.waitstart AS waiting_since,
  pg_catalog.pg_blocking_pids(waiting.pid) AS blocked_by,
  activity.query
FROM pg_catalog.pg_locks AS waiting
JOIN pg_catalog.pg_stat_activity AS activity ON activity.pid = waiting.pid
WHERE NOT waiting.granted
AND activity.datname = pg_catalog.current_database()
-- With Citus, a wait for a key has the lock type userlock. Otherwise it is a wait for the
-- transaction that holds the key. The waiting session then has no transaction id of its own yet,
-- because the claim is its first write.
AND (waiting.locktype = 'userlock'
  OR waiting.locktype = 'transactionid' AND activity.backend_xid IS NULL)
AND EXISTS (
  SELECT FROM pg_catalog.pg_locks AS used
  JOIN pg_catalog.pg_class AS keys ON keys.oid = used.relation AND keys.relname = 'idempotency_keys'
  WHERE used.pid = waiting.pid
);

COMMENT ON VIEW @extschema@.idempotency_waiting IS
'Each row is a session of this database that waits in `idempotency_begin`, with the sessions '
'that block it.';
