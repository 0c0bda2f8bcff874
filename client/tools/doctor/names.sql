-- Reads the names and facts that decide which checks run, and as whom.
--
-- Rights and remedies name the extension's schema and the role.
WITH {key_table}, {code_owner}
SELECT quote_ident(n.nspname), quote_ident(CURRENT_USER), EXISTS (SELECT FROM key_table),
  current_database(),
  current_setting('server_version_num')::integer / 10000,
  EXISTS (
    SELECT FROM key_table AS t
    JOIN pg_trigger ON tgrelid = t.oid
    JOIN pg_proc AS p ON p.oid = tgfoid
    WHERE p.proname = 'citus_truncate_trigger'),
  EXISTS (SELECT FROM pg_extension WHERE extname = 'citus'),
  EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idempotency_wrote_only'),
  EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idempotency_open_cases'),
  (SELECT name::text FROM code_owner),
  (SELECT bool_or(rolsuper) FROM pg_roles WHERE rolname IN (CURRENT_USER, SESSION_USER)),
  coalesce((SELECT name FROM code_owner), (
    -- after a switch to the extension, the table keeps its owner
    SELECT relowner::regrole
    FROM key_table
    JOIN pg_class USING (oid)
    JOIN pg_roles AS r ON r.oid = relowner
    WHERE NOT r.rolsuper AND EXISTS (
      SELECT FROM code
      WHERE name = 'idempotency_stats'
      AND has_function_privilege(r.oid, code.oid, 'EXECUTE'))))::text
FROM installed AS n
WHERE has_schema_privilege(n.oid, 'USAGE')
