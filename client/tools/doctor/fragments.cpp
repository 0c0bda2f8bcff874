// Parts of SQL that several checks begin or end with, each under a name in braces.
// Put into the statements by examine.cpp.
#include <array>
#include <utility>

#include "check.hpp"

namespace doctor {
namespace {

/// The schema of the extension, or of the functions of sql/portable.sql.
constexpr std::string_view installed = R"(installed AS (
  SELECT n.oid, n.nspname, e.oid IS NULL AS portable
  FROM pg_namespace AS n LEFT JOIN pg_extension AS e ON e.extname = 'pg_idempotency'
  WHERE n.oid = coalesce(e.extnamespace, (
    SELECT min(pronamespace) FROM pg_proc WHERE proname = 'idempotency_check_completed' AND prosrc LIKE '%IK002%'))
))";

/// The table in that schema, if it is ours. hidden: a policy keeps rows of it from this role.
constexpr std::string_view key_table = R"({installed}, key_table AS (
  SELECT c.oid, n.nspname AS schema, format('%I.%I', n.nspname, c.relname) AS name, c.relkind = 'p' AS partitioned,
    c.relpersistence, c.relrowsecurity,
    row_security_active(c.oid) AND NOT EXISTS (
      SELECT FROM pg_policy
      WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('r', '*') AND pg_get_expr(polqual, polrelid) = 'true'
      AND EXISTS (SELECT FROM unnest(polroles) AS r (role) WHERE role = 0 OR pg_has_role(role, 'USAGE'))) AS hidden
  FROM installed AS n
  JOIN pg_class AS c ON c.relnamespace = n.oid AND c.relname = 'idempotency_keys' AND c.relkind IN ('r', 'p')
  WHERE {has_our_columns}
))";

/// Whether the table c is ours, also if it has lost a column.
constexpr std::string_view has_our_columns =
    "(SELECT count(*) > 3 FROM pg_attribute WHERE attrelid = c.oid"
    " AND attname IN ('principal_id', 'key', 'request_sha256', 'response_status', 'expires_at'))";

/// For a check that reads rows.
constexpr std::string_view or_hidden_rows = R"(
UNION ALL
SELECT 'unknown', format('row-level security hides rows of %s from %I', name, CURRENT_USER),
  format('CREATE POLICY %I ON %s FOR SELECT TO %I USING (true);', CURRENT_USER || '_sees_all', name, CURRENT_USER)
FROM key_table WHERE hidden)";

/// Settings that are stored for this database and for roles.
constexpr std::string_view stored_setting = R"(stored AS (
  SELECT s.setdatabase, s.setrole, r.rolname, split_part(c, '=', 1) AS name, substr(c, strpos(c, '=') + 1) AS value,
    format(CASE WHEN s.setrole = 0 AND s.setdatabase = 0 THEN 'ROLE ALL' WHEN s.setrole = 0 THEN 'DATABASE %2$I'
      WHEN s.setdatabase = 0 THEN 'ROLE %1$I' ELSE 'ROLE %1$I IN DATABASE %2$I' END, r.rolname, current_database()) AS scope
  FROM pg_db_role_setting AS s CROSS JOIN unnest(s.setconfig) AS c LEFT JOIN pg_roles AS r ON r.oid = s.setrole
  WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
))";

/// Transactions that use the table: they may have started a key.
constexpr std::string_view held_key = R"(held AS (
  SELECT DISTINCT l.pid, l.virtualtransaction FROM pg_locks AS l JOIN pg_database AS d ON d.oid = l.database
  JOIN pg_class AS c ON c.oid = l.relation AND c.relname = 'idempotency_keys'
  WHERE d.datname = current_database() AND l.mode = 'RowExclusiveLock' AND l.granted
))";

/// The command that applies what is pending. It finds the schema. $1: migrate
constexpr std::string_view migrate_up = R"(format('$ %s up "$CONNINFO"', $1::text))";

/// Ends the session a of pg_stat_activity, unless it has gone back to work.
constexpr std::string_view end_if_idle = R"(CASE
    WHEN a.state LIKE 'idle in transaction%' THEN
      format('SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = %s AND state LIKE ''idle in transaction%%'';', a.pid)
    WHEN a.state IS NULL THEN format('GRANT pg_monitor TO %I;', CURRENT_USER)
    ELSE '-- This session is working. Wait until it ends.' END)";

/// Restarts the server.
constexpr std::string_view restart =
    R"(E'-- Choose the time: this ends all sessions.\n$ sudo systemctl restart postgresql')";

/// Ends the prepared transaction gid.
constexpr std::string_view end_prepared =
    R"(format(E'-- The program that prepared it knows how it must end. To commit it:\nCOMMIT PREPARED %1$L;\n-- Otherwise: ROLLBACK PREPARED %1$L;', gid))";

/// The table with its partitions.
constexpr std::string_view part = R"(part AS (
  SELECT c.oid, c.oid::regclass AS name, c.relkind, c.reloptions, c.relnamespace, c.relname
  FROM pg_class AS c WHERE c.oid IN (SELECT t.oid FROM key_table AS t UNION ALL SELECT relid FROM key_table AS t, pg_partition_tree(t.oid))
))";

/// The parts by the names in braces.
constexpr std::array<std::pair<std::string_view, std::string_view>, 11> fragments{{
    {"{key_table}", key_table},
    {"{installed}", installed},  // which {key_table} contains, like the next
    {"{has_our_columns}", has_our_columns},
    {"{or_hidden_rows}", or_hidden_rows},
    {"{stored_setting}", stored_setting},
    {"{held_key}", held_key},
    {"{migrate_up}", migrate_up},
    {"{end_if_idle}", end_if_idle},
    {"{restart}", restart},
    {"{end_prepared}", end_prepared},
    {"{part}", part},
}};

}  // namespace

std::string replaced(std::string_view text, std::string_view place, std::string_view name) {
    std::string filled(text);
    for (std::size_t at = filled.find(place); at != std::string::npos; at = filled.find(place, at + name.size())) {
        filled.replace(at, place.size(), name);
    }
    return filled;
}

std::string whole(std::string_view sql) {
    std::string statement(sql);
    for (const auto& [name, text] : fragments) {
        statement = replaced(statement, name, text);
    }
    return statement;
}

}  // namespace doctor
