-- Checks that the SQL objects, shared library, extension files and this tool have the same version.
-- $1: the path of the script migrate
-- $2: this tool's version
WITH {installed}, version AS (
  SELECT n.nspname, n.portable, current_setting('idempotency.version', true) AS library,
    a.default_version AS available,
    -- Only the first SQL-only installation has no function for its version.
    coalesce(a.installed_version,
      (SELECT substring(prosrc FROM '[0-9.]+')
        FROM pg_proc
        WHERE pronamespace = n.oid AND proname = 'idempotency_version' AND pronargs = 0),
      '1.0') AS sql,
    substring($2::text FROM '^[0-9]+[.][0-9]+') AS tool,
    current_setting('server_version_num')::integer / 10000 AS major,
    EXISTS (
      SELECT FROM pg_settings
      WHERE name = 'shared_preload_libraries' AND setting LIKE '%pg_idempotency%') AS preloaded
  FROM installed AS n
  LEFT JOIN pg_available_extensions AS a ON a.name = 'pg_idempotency' AND NOT n.portable
), number AS (
  SELECT string_to_array(sql, '.')::integer[] AS sql,
    string_to_array(library, '.')::integer[] AS library,
    string_to_array(available, '.')::integer[] AS available,
    string_to_array(tool, '.')::integer[] AS tool
  FROM version
)
SELECT 'ok',
  format(
    CASE WHEN portable THEN 'the SQL-only installation and this tool are version %s'
      ELSE 'the SQL objects, shared library, extension files and this tool are version %s%s' END,
  sql, CASE WHEN preloaded THEN '; preloaded' END), ''
FROM version
UNION ALL
SELECT problem.* FROM version AS n, number, LATERAL (VALUES
  (CASE WHEN number.sql < number.tool THEN 'warning' END,
   format('the SQL-only installation is %s in this database, and this tool is %s',
     n.sql, n.tool), {migrate_up}),
  (CASE WHEN number.tool < number.sql THEN 'warning' END,
   format('this tool is %s, and the SQL-only installation is %s in this database', n.tool, n.sql),
   '$ sudo apt install idempotency-tools')
) AS problem (status, found, remedy)
WHERE n.portable AND problem.status IS NOT NULL
UNION ALL
SELECT problem.* FROM version AS n, number, LATERAL (VALUES
  (CASE WHEN n.library IS NULL THEN 'unknown' END,
   'cannot read the version of the shared library: this role may not call any of its functions',
   format('GRANT EXECUTE ON FUNCTION %I.idempotency_key TO %I;', n.nspname, CURRENT_USER)),
  (CASE WHEN number.sql < number.available THEN 'warning' END,
   format('the SQL objects are %s, and the extension files on the server are %s', n.sql,
     n.available),
   {migrate_up}),
  (CASE WHEN number.library < number.sql THEN 'critical'
    WHEN number.library < number.available THEN 'warning' END,
   format('the shared library is %s, but the SQL objects are %s and the extension files are %s',
     n.library, n.sql, n.available),
   CASE WHEN n.preloaded
     THEN '-- The library is preloaded, so restart the server. Choose a quiet time, '
       'because that ends all sessions.'
     ELSE format('$ sudo apt install --reinstall postgresql-%s-pg-idempotency', n.major) END),
  (CASE WHEN number.tool <> number.available THEN 'warning' END,
   format('this tool is %s, and the extension files on the server are %s', n.tool, n.available),
   CASE WHEN number.tool < number.available THEN '$ sudo apt install idempotency-tools'
     ELSE format('$ sudo apt install postgresql-%s-pg-idempotency', n.major) END)
) AS problem (status, found, remedy)
WHERE NOT n.portable AND problem.status IS NOT NULL
