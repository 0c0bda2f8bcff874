-- Transactions that use the table: they may have started a key.
held AS (
  SELECT DISTINCT l.pid, l.virtualtransaction
  FROM pg_locks AS l
  JOIN pg_database AS d ON d.oid = l.database
  JOIN pg_class AS c ON c.oid = l.relation AND c.relname = 'idempotency_keys'
  WHERE d.datname = current_database() AND l.mode = 'RowExclusiveLock' AND l.granted
)
