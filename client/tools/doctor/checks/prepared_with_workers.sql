-- Replaces prepared.sql if Citus manages the table.
-- $1: how long a prepared transaction may hold a key
--
-- A node runs the command with its own search path, where an operator could be that of another
-- role. So the nodes only list, and this server compares. Citus knows how its own transactions have
-- to end, and one that is ended by hand can commit on some workers only.
WITH node AS (
  SELECT coalesce(nodename || ':' || nodeport, 'the coordinator') AS name, success, result,
    CASE WHEN success THEN result::json END AS lists
  FROM run_command_on_all_nodes('SELECT pg_catalog.json_build_object(
    ''prepared'', ARRAY(SELECT p FROM pg_catalog.pg_prepared_xacts AS p),
    ''locks'', ARRAY(SELECT l FROM (
      SELECT virtualtransaction, transactionid, relation::pg_catalog.regclass, mode
      FROM pg_catalog.pg_locks WHERE pid IS NULL) AS l))')
  LEFT JOIN pg_dist_node USING (nodeid)
), lock AS (
  SELECT node.name, l.*
  FROM node,
    json_to_recordset(lists -> 'locks')
      AS l (virtualtransaction text, transactionid text, relation text, mode text)
), holder AS (
  SELECT DISTINCT node.name, p.gid, p.owner, now() - p.prepared AS age
  FROM node
  CROSS JOIN json_to_recordset(lists -> 'prepared') AS p (transaction text, gid text,
    prepared timestamptz, owner text, database text)
  JOIN lock AS own ON own.name = node.name AND own.transactionid = p.transaction
  JOIN lock AS held ON held.name = node.name AND held.virtualtransaction = own.virtualtransaction
  WHERE p.database = current_database() AND held.mode = 'RowExclusiveLock'
  AND held.relation ~ '(^|[.])idempotency_keys_[0-9]+$'
)
SELECT 'ok',
  format('prepared transactions that hold a key, on all nodes: %s, none for long', count(*)), ''
FROM holder
UNION ALL
SELECT 'unknown',
  format('cannot tell which prepared transactions hold a key on %s: %s', name, result),
  'SELECT * FROM citus_check_cluster_node_health();'
FROM node WHERE NOT success
UNION ALL
SELECT 'warning',
  format('the prepared transaction %L of the role %I has held a key on %s for %s', gid, owner, name,
    date_trunc('second', age)),
  CASE WHEN gid LIKE 'citus\_%'
    THEN E'-- Only Citus knows whether this transaction must commit. '
      'Citus also runs this automatically every citus.recover_2pc_interval.\n'
      'SELECT recover_prepared_transactions();'
    ELSE format(E'-- Connect to %s.\n', name) || {end_prepared} END
FROM holder WHERE age > $1::interval
