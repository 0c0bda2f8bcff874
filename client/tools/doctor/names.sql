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
  to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL,
  EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idempotency_wrote_only'),
  EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idempotency_open_cases'),
  (SELECT name::text FROM code_owner),
  (SELECT bool_or(rolsuper) FROM pg_roles WHERE rolname IN (CURRENT_USER, SESSION_USER)),
  coalesce((SELECT name FROM code_owner), (
    -- The table's owner can attach code that runs while a query is planned. Nobody is
    -- idempotency_owner, so that role counts only once somebody has got its privileges.
    SELECT relowner::regrole
    FROM key_table
    JOIN pg_roles AS r ON r.oid = relowner
    WHERE NOT r.rolsuper AND CASE WHEN r.rolname = 'idempotency_owner'
      THEN EXISTS (SELECT FROM pg_auth_members WHERE roleid = r.oid) OR EXISTS (
        SELECT FROM pg_class AS c
        JOIN pg_depend AS part ON (part.refclassid, part.refobjid) = (c.tableoid, c.oid)
        JOIN pg_depend AS uses ON (uses.classid, uses.objid) = (part.classid, part.objid)
        JOIN pg_proc AS p ON (p.tableoid, p.oid) = (uses.refclassid, uses.refobjid)
        JOIN pg_roles AS author ON author.oid = p.proowner
        WHERE c.relowner = r.oid AND NOT author.rolsuper
        AND part.classid = ANY ('{pg_class, pg_constraint, pg_statistic_ext}'::regclass[]))
      ELSE EXISTS (
        SELECT FROM code
        WHERE name = 'idempotency_stats'
        AND has_function_privilege(r.oid, code.oid, 'EXECUTE')) END))::text,
  EXISTS (
    SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idempotency_install_purposes')
FROM installed AS n
WHERE has_schema_privilege(n.oid, 'USAGE')
