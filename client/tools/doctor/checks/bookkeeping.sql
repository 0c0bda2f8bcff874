-- Checks that each name in bookkeeping_tables is a table.
--
-- sql/requests/bookkeeping.sql looks a name up on the search path of its caller, so this tries the
-- path of each service. A service can also set its path itself. So a name that several schemas
-- have, as with one for each tenant, is no fault.
WITH {key_table}, {stored_setting}, writer AS (
  SELECT r.oid, r.rolname, r.rolsuper FROM key_table AS t, pg_roles AS r
  WHERE r.rolcanlogin AND has_table_privilege(r.oid, t.oid, 'INSERT')
), service AS (  -- a superuser counts only if no other role writes keys
  SELECT w.oid, w.rolname, coalesce(
    (SELECT value
      FROM stored
      WHERE name = 'search_path' AND setrole IN (0, w.oid)
      ORDER BY setrole DESC, setdatabase DESC
      LIMIT 1),
    (SELECT reset_val FROM pg_settings WHERE name = 'search_path')) AS path
  FROM writer AS w WHERE NOT w.rolsuper OR NOT EXISTS (SELECT FROM writer WHERE NOT rolsuper)
), searched AS (  -- the schemas on those paths
  SELECT s.oid AS role, place, CASE schema WHEN '$user' THEN s.rolname ELSE schema END AS schema
  FROM service AS s,
    regexp_matches(s.path, '"((?:[^"]|"")*)"|([^,\s]+)', 'g')
      WITH ORDINALITY AS found (texts, place),
    coalesce(replace(texts[1], '""', '"'), lower(texts[2])) AS schema
), of_role AS (
  SELECT * FROM stored WHERE name = 'idempotency.bookkeeping_tables' AND setrole <> 0
), list AS (
  SELECT ', in the list of ' || scope AS origin, value AS tables, 'ALTER ROLE' AS command
  FROM of_role
  UNION ALL
  SELECT '', {schema}.idempotency_setting('bookkeeping_tables'::text), 'idempotency_configure'
  WHERE NOT EXISTS (SELECT FROM of_role WHERE rolname = SESSION_USER)
), entry AS (
  SELECT list.*, btrim(text, E' \t\r\n') AS text, parts[cardinality(parts)] AS relname,
    CASE cardinality(parts) WHEN 2 THEN parts[1] END AS schema
  FROM list, string_to_table(btrim(tables), ',') AS split (text),
    CAST(parse_ident(text) AS name[]) AS parts
), relation AS NOT MATERIALIZED (
  SELECT n.nspname AS schema, c.relname, c.relkind, c.relkind IN ('r', 'p', 'f') AS is_table,
    format('%I.%I', n.nspname, c.relname) AS label
  FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace WHERE c.relpersistence <> 't'
), judged AS (
  -- meant is what the server finds, and alike has the tables that differ only in their case or
  -- schema
  SELECT e.*, meant.is_view, alike.exact > 0 AS is_exact,
    (meant.is_table OR meant.is_table IS NULL AND alike.exact > 1) IS TRUE AS is_fine,
    CASE WHEN meant.is_table IS NULL AND alike.count = 1 THEN alike.label END AS correction
  FROM entry AS e,
  LATERAL (
    SELECT bool_or(is_table) AS is_table, bool_or(relkind IN ('v', 'm')) AS is_view
    FROM (
      SELECT DISTINCT ON (s.role) r.is_table, r.relkind
      FROM relation AS r LEFT JOIN searched AS s ON s.schema = r.schema
      WHERE r.relname = e.relname AND coalesce(r.schema = e.schema, s.role IS NOT NULL)
      ORDER BY s.role, s.place) AS first_on_each_path) AS meant,
  LATERAL (
    SELECT count(*), min(r.label) AS label,
      count(*) FILTER (WHERE r.relname = e.relname AND e.schema IS NULL) AS exact
    FROM relation AS r
    WHERE r.is_table AND lower(r.relname) = lower(e.relname)
    AND (e.schema IS NULL OR lower(r.schema) = lower(e.schema))) AS alike
), citus AS (
  SELECT WHERE to_regclass('pg_catalog.pg_dist_object') IS NOT NULL
)
SELECT 'ok',
  coalesce('a write to these tables does not mark a key: ' || string_agg(DISTINCT text, ', '),
    'no table is listed, so each write marks its key'),
  ''
FROM entry
UNION ALL
SELECT DISTINCT 'warning',
  'bookkeeping_tables has no effect with Citus, where each write marks its key' || origin,
  format('-- Empty the list with %s.', command)
FROM entry, citus
UNION ALL
SELECT 'warning', concat('bookkeeping_tables: ', text, CASE
    WHEN is_view THEN ' is a view, and only the table behind it can be listed'
    WHEN correction IS NULL THEN ' is not a table'
    WHEN is_exact
      THEN ' is not on the search_path of any role that writes keys, so list ' || correction
    ELSE format(' is not a table, but %s is. Names with capital letters need double quotes',
      correction) END,
    origin),
  format('-- Correct or remove that name with %s. Your services read the list when they connect.',
    command)
FROM judged
WHERE NOT is_fine AND NOT EXISTS (SELECT FROM citus)
