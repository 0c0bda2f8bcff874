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
/// A superuser who looks as the owner needs only the expired keys, whose policy the check row_security demands.
constexpr std::string_view key_table = R"({installed}, key_table AS (
  SELECT c.oid, n.nspname AS schema, format('%I.%I', n.nspname, c.relname) AS name, c.relkind = 'p' AS partitioned,
    c.relpersistence, c.relrowsecurity,
    row_security_active(c.oid) AND current_setting('is_superuser') = 'off' AND NOT EXISTS (
      SELECT FROM pg_policy
      WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('r', '*') AND pg_get_expr(polqual, polrelid) = 'true'
      AND EXISTS (SELECT FROM unnest(polroles) AS r (role) WHERE role = 0 OR pg_has_role(role, 'USAGE'))) AS hidden
  FROM installed AS n
  JOIN pg_class AS c ON c.relnamespace = n.oid AND c.relname = 'idempotency_keys' AND c.relkind IN ('r', 'p')
  WHERE {has_our_columns}
))";

/// The role that can replace anything in that schema, unless it can become a superuser anyway.
constexpr std::string_view schema_holder = R"(schema_holder AS (
  SELECT holder::regrole AS name, n.nspname, n.nspowner::regrole
  FROM installed JOIN pg_namespace AS n USING (oid) JOIN pg_database ON datname = current_database(),
    coalesce(nullif(nspowner, 'pg_database_owner'::regrole), datdba) AS holder
  WHERE NOT EXISTS (SELECT FROM pg_roles AS r WHERE rolsuper AND pg_has_role(holder, r.oid, 'MEMBER'))
))";

/// The owner of what the doctor and the job call, if that is no superuser. An overload beside a superuser's
/// routine does not count, because exact argument types avoid it.
constexpr std::string_view code_owner = R"(code AS (
  SELECT o.oid, o.name, o.owner, r.rolsuper
  FROM (
    SELECT oid, proname, pronamespace, proowner FROM pg_proc
    UNION ALL
    SELECT oid, relname, relnamespace, relowner FROM pg_class) AS o (oid, name, schema, owner)
  JOIN installed AS n ON n.oid = o.schema JOIN pg_roles AS r ON r.oid = o.owner
  WHERE o.name IN ('idempotency_setting', 'idempotency_key', 'idempotency_stats', 'idempotency_waiting',
    'idempotency_open_cases', 'idempotency_stored_secrets', 'idempotency_cleanup')
), code_owner AS (
  SELECT owner::regrole AS name FROM code WHERE name NOT IN (SELECT name FROM code WHERE rolsuper) ORDER BY oid LIMIT 1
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

/// What to do about the session a of pg_stat_activity.
constexpr std::string_view end_if_idle = R"(CASE
    WHEN a.state LIKE 'idle in transaction%' THEN
      '-- Let its program end the transaction. If that program is stuck, pg_terminate_backend ends the session and undoes its work.'
    WHEN a.state IS NULL AND current_setting('is_superuser') = 'on' THEN  -- who looks as the owner
      format('SELECT state, query FROM pg_stat_activity WHERE pid = %s;', a.pid)
    WHEN a.state IS NULL THEN format('GRANT pg_monitor TO %I;', CURRENT_USER)
    ELSE '-- This session is working. Wait until it ends.' END)";

/// What to do about a prepared transaction.
constexpr std::string_view end_prepared =
    "'-- Only the program that prepared it knows whether it needs COMMIT PREPARED or ROLLBACK PREPARED.'";

/// The table with its partitions.
constexpr std::string_view part = R"(part AS (
  SELECT c.oid, c.oid::regclass AS name, c.relkind, c.reloptions, c.relnamespace, c.relname
  FROM pg_class AS c WHERE c.oid IN (SELECT t.oid FROM key_table AS t UNION ALL SELECT relid FROM key_table AS t, pg_partition_tree(t.oid))
))";

/// The parts by the names in braces.
constexpr std::array<std::pair<std::string_view, std::string_view>, 12> fragments{{
    {"{key_table}", key_table},
    {"{installed}", installed},  // which {key_table} contains, like the next
    {"{has_our_columns}", has_our_columns},
    {"{schema_holder}", schema_holder},
    {"{code_owner}", code_owner},
    {"{or_hidden_rows}", or_hidden_rows},
    {"{stored_setting}", stored_setting},
    {"{held_key}", held_key},
    {"{migrate_up}", migrate_up},
    {"{end_if_idle}", end_if_idle},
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
