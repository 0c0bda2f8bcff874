-- Checks that no prepared transaction holds a key for long.
-- $1: the longest time that is acceptable
WITH {held_key}, holder AS (
  SELECT p.gid, p.owner, now() - p.prepared AS age FROM held AS h
  JOIN pg_locks AS l
    ON l.virtualtransaction = h.virtualtransaction AND l.pid IS NULL
      AND l.locktype = 'transactionid'
  JOIN pg_prepared_xacts AS p ON p.transaction = l.transactionid
  WHERE h.pid IS NULL
)
SELECT 'ok', format('prepared transactions that hold a key: %s, none for long', count(*)), ''
FROM holder
UNION ALL
SELECT 'warning',
  format('the prepared transaction %L of the role %I has held a key for %s', gid, owner,
    date_trunc('second', age)),
  {end_prepared}
FROM holder WHERE age > $1::interval
