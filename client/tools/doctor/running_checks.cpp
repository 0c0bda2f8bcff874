// Checks of what is going on: who waits, and who holds a key for too long.
// Read by examine.cpp.
#include "check.hpp"

namespace doctor {
namespace {

// $1: patience, in all of them

constexpr std::string_view waiting_sql = R"(
SELECT 'ok', format('retries waiting for the original request: %s, none for long', count(*)), '' FROM {schema}.idempotency_waiting
UNION ALL
SELECT 'warning', format('retries waiting for session %s: %s, the longest for %s', blocker, count(*), date_trunc('second', max(now() - waiting_since)))
    || coalesce('; the session is ' || a.state || ': ' || left(a.query, 200), ''),
  CASE WHEN blocker = 0 THEN 'SELECT gid, prepared, owner FROM pg_prepared_xacts WHERE database = current_database();' ELSE {end_if_idle} END
FROM {schema}.idempotency_waiting, unnest(blocked_by) AS blocker LEFT JOIN pg_stat_activity AS a ON a.pid = blocker
GROUP BY blocker, a.pid, a.state, a.query HAVING max(now() - waiting_since) > $1::interval)";

constexpr std::string_view idle_holder_sql = R"(
WITH {held_key}, holder AS (
  SELECT h.pid, a.usename, a.state, now() - a.state_change AS idle FROM held AS h JOIN pg_stat_activity AS a ON a.pid = h.pid
)
SELECT 'ok', format('sessions that hold a key: %s, none idle for long', count(*)), '' FROM holder
UNION ALL
SELECT 'unknown', format('sessions that hold a key, and whose state this role may not see: %s', count(*)), format('GRANT pg_monitor TO %I;', CURRENT_USER)
FROM holder WHERE state IS NULL HAVING count(*) > 0
UNION ALL
SELECT 'warning', format('session %s of the role %I holds a key and has been idle in its transaction for %s', pid, usename, date_trunc('second', idle)),
  {end_if_idle}
FROM holder AS a WHERE state LIKE 'idle in transaction%' AND idle > $1::interval)";

constexpr std::string_view prepared_sql = R"(
WITH {held_key}, holder AS (
  SELECT p.gid, p.owner, now() - p.prepared AS age FROM held AS h
  JOIN pg_locks AS l ON l.virtualtransaction = h.virtualtransaction AND l.pid IS NULL AND l.locktype = 'transactionid'
  JOIN pg_prepared_xacts AS p ON p.transaction = l.transactionid
  WHERE h.pid IS NULL
)
SELECT 'ok', format('prepared transactions that hold a key: %s, none for long', count(*)), '' FROM holder
UNION ALL
SELECT 'warning', format('the prepared transaction %L of the role %I has held a key for %s', gid, owner, date_trunc('second', age)),
  {end_prepared}
FROM holder WHERE age > $1::interval)";

// A node runs the command with its own search path, where an operator could be that of another role. So the nodes only list, and this server compares.
// Citus knows how its own transactions have to end, and one that is ended by hand can commit on some workers only.
constexpr std::string_view prepared_with_workers_sql = R"(
WITH node AS (
  SELECT coalesce(nodename || ':' || nodeport, 'the coordinator') AS name, success, result, CASE WHEN success THEN result::json END AS lists
  FROM run_command_on_all_nodes('SELECT pg_catalog.json_build_object(
    ''prepared'', ARRAY(SELECT p FROM pg_catalog.pg_prepared_xacts AS p),
    ''locks'', ARRAY(SELECT l FROM (
      SELECT virtualtransaction, transactionid, relation::pg_catalog.regclass, mode FROM pg_catalog.pg_locks WHERE pid IS NULL) AS l))')
  LEFT JOIN pg_dist_node USING (nodeid)
), lock AS (
  SELECT node.name, l.* FROM node, json_to_recordset(lists -> 'locks') AS l (virtualtransaction text, transactionid text, relation text, mode text)
), holder AS (
  SELECT DISTINCT node.name, p.gid, p.owner, now() - p.prepared AS age
  FROM node CROSS JOIN json_to_recordset(lists -> 'prepared') AS p (transaction text, gid text, prepared timestamptz, owner text, database text)
  JOIN lock AS own ON own.name = node.name AND own.transactionid = p.transaction
  JOIN lock AS held ON held.name = node.name AND held.virtualtransaction = own.virtualtransaction
  WHERE p.database = current_database() AND held.mode = 'RowExclusiveLock' AND held.relation ~ '(^|[.])idempotency_keys_[0-9]+$'
)
SELECT 'ok', format('prepared transactions that hold a key, on all nodes: %s, none for long', count(*)), '' FROM holder
UNION ALL
SELECT 'unknown', format('cannot tell which prepared transactions hold a key on %s: %s', name, result), 'SELECT * FROM citus_check_cluster_node_health();'
FROM node WHERE NOT success
UNION ALL
SELECT 'warning', format('the prepared transaction %L of the role %I has held a key on %s for %s', gid, owner, name, date_trunc('second', age)),
  CASE WHEN gid LIKE 'citus\_%' THEN E'-- Only Citus knows whether this transaction must commit. Citus also runs this automatically every citus.recover_2pc_interval.\nSELECT recover_prepared_transactions();'
    ELSE format(E'-- Connect to %s.\n', name) || {end_prepared} END
FROM holder WHERE age > $1::interval)";

// 82,040 files hold as many members as there can be. At half of them, the server vacuums every table that has some.
// The members can be those of the application, so the advice says when to drop the foreign key.
constexpr std::string_view multixacts_sql = R"(
WITH {key_table}, foreign_key AS (
  SELECT FROM key_table AS t JOIN pg_constraint AS c ON c.conrelid = t.oid AND c.conparentid = 0
  WHERE pg_get_constraintdef(c.oid) LIKE 'FOREIGN KEY (principal_id)%'
)
SELECT CASE WHEN many THEN 'warning' ELSE 'ok' END,
  format('multixact members: %s percent of the limit', files * 100 / 82040),
  CASE WHEN many THEN concat(
    (SELECT E'-- If many guests, or many requests of one user, run at the same time, drop the foreign key: see docs/operating.md#many-guests.\n'
      '-- Then the keys of a deleted principal stay until they expire, and unknown principals are accepted.\n' FROM foreign_key LIMIT 1),
    E'-- The server frees members when all its databases are frozen. Autovacuum starts doing that at 50 percent. To freeze this database now:\n'
    'VACUUM (FREEZE);') END
FROM (SELECT count(*) > 82040 / 4 AS many, count(*) AS files FROM pg_ls_dir('pg_multixact/members')) AS members)";

}  // namespace

std::vector<Check> running_checks(std::chrono::seconds patience) {
    const idempotency::Parameter longest = std::to_string(patience.count()) + " seconds";
    return {
        {.name = "waiting",
         .about = "no retry waits for long",
         .needs = Needs::table,
         .in_schema = true,
         .sql = waiting_sql,
         .parameters = {longest},
         .rights = "GRANT SELECT ON {schema}.idempotency_waiting TO {role};"},
        {.name = "idle_holder",
         .about = "no session holds a key while idle in a transaction for long",
         .needs = Needs::extension,
         .sql = idle_holder_sql,
         .parameters = {longest}},
        {.name = "prepared",
         .about = "no prepared transaction holds a key",
         .needs = Needs::extension,
         .sql = prepared_sql,
         .sql_with_workers = prepared_with_workers_sql,
         .parameters = {longest}},
        {.name = "multixacts",
         .about = "concurrent requests of one principal do not use up the multixact members",
         .needs = Needs::extension,
         .sql = multixacts_sql,
         .rights = "-- This needs a superuser. On a managed server, pass --skip multixacts.\n"
                   "GRANT EXECUTE ON FUNCTION pg_ls_dir(text) TO {role};"},
    };
}

}  // namespace doctor
