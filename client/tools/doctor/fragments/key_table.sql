-- The table in that schema, if it is ours. hidden: a policy keeps rows of it from this role. A
-- superuser who looks as the owner needs only the expired keys, whose policy the check row_security
-- demands.
{installed}, key_table AS (
  SELECT c.oid, n.nspname AS schema, format('%I.%I', n.nspname, c.relname) AS name,
    c.relkind = 'p' AS partitioned,
    c.relpersistence, c.relrowsecurity, c.relowner, c.relacl,
    row_security_active(c.oid) AND current_setting('is_superuser') = 'off' AND NOT EXISTS (
      SELECT FROM pg_policy
      WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('r', '*')
      AND pg_get_expr(polqual, polrelid) = 'true'
      AND EXISTS (
        SELECT FROM unnest(polroles) AS r (role)
        WHERE role = 0 OR pg_has_role(role, 'USAGE')))
        AS hidden
  FROM installed AS n
  JOIN pg_class AS c
    ON c.relnamespace = n.oid AND c.relname = 'idempotency_keys' AND c.relkind IN ('r', 'p')
  WHERE {has_our_columns}
)
