-- Checks that idempotency_keys matches the migrations.
-- $1: the path of the script migrate
-- $2: the model as JSON
WITH {key_table}, expected_column AS (
  SELECT *
  FROM jsonb_to_recordset($2::jsonb -> 'columns') AS c (position integer, name name, type text,
    not_null boolean, value text)
), actual_column AS (
  SELECT attname AS name, format_type(atttypid, atttypmod) AS type,
    attnotnull AND attidentity = '' AS not_null,
    coalesce(pg_get_expr(adbin, adrelid), '') AS value
  FROM key_table JOIN pg_attribute ON attrelid = key_table.oid AND attnum > 0 AND NOT attisdropped
  LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
), column_problem AS (
  SELECT e.position, name, problem.*
  FROM expected_column AS e FULL JOIN actual_column AS a USING (name), LATERAL (VALUES
    (CASE WHEN a.type IS NULL THEN 'critical' END,
      'is missing; if the table has rows, restore them from a backup',
     format('ADD COLUMN %I %s%s%s', name, e.type, ' DEFAULT ' || nullif(e.value, ''),
       CASE WHEN e.not_null THEN ' NOT NULL' END)),
    (CASE WHEN e.type IS NULL AND a.not_null AND a.value = '' THEN 'critical' END,
     'is one that you added. It must not be NULL and has no default, so no key can be stored',
     format('ALTER COLUMN %I DROP NOT NULL', name)),
    (CASE WHEN a.type <> e.type THEN 'critical' END,
      format('has the type %s instead of %s', a.type, e.type),
     format('ALTER COLUMN %1$I TYPE %2$s USING %1$I::%2$s', name, e.type)),
    (CASE WHEN e.not_null AND NOT a.not_null THEN 'warning' END, 'may be NULL',
      format('ALTER COLUMN %I SET NOT NULL', name)),
    (CASE WHEN a.not_null AND NOT e.not_null THEN 'critical' END,
      'must not be NULL, but a key in progress needs NULL in this column',
     format('ALTER COLUMN %I DROP NOT NULL', name)),
    (CASE WHEN a.value <> e.value THEN 'critical' END,
     format('has %s instead of %s', coalesce('the default ' || nullif(a.value, ''), 'no default'),
       coalesce(nullif(e.value, ''), 'none')),
     format('ALTER COLUMN %I %s', name,
       coalesce('SET DEFAULT ' || nullif(e.value, ''), 'DROP DEFAULT')))
  ) AS problem (status, found, remedy)
), constraint_problem AS (
  SELECT t.name, e.definition, coalesce((  -- a table has one primary key, and its name can differ
    SELECT conname
    FROM pg_constraint
    WHERE conrelid = t.oid AND contype = 'p' AND e.definition LIKE 'PRIMARY KEY%'),
    e.name) AS old_name,
    e.name AS new_name,
    replace(e.definition, 'REFERENCES ', format('REFERENCES %I.', t.schema)) AS new_definition
  FROM key_table AS t,
    jsonb_to_recordset($2::jsonb -> 'constraints') AS e (name name, definition text)
  WHERE NOT EXISTS (
    SELECT FROM pg_constraint WHERE conrelid = t.oid
    AND regexp_replace(pg_get_constraintdef(oid), 'REFERENCES ("[^"]+"|[a-z0-9_]+)[.]',
      'REFERENCES ') = e.definition)
  AND (e.definition NOT LIKE 'FOREIGN KEY%'  -- the owner may drop that one
    OR EXISTS (
      SELECT FROM pg_constraint
      WHERE conrelid = t.oid AND pg_get_constraintdef(oid) LIKE 'FOREIGN KEY (principal_id)%'))
), expiry_index AS (
  SELECT format('%I.%I', t.schema, c.relname) AS name, i.indisvalid
  FROM key_table AS t
  JOIN pg_index AS i ON i.indrelid = t.oid
  JOIN pg_class AS c ON c.oid = i.indexrelid
  WHERE pg_get_indexdef(i.indexrelid) LIKE '%' || ($2::jsonb ->> 'index')
)
SELECT 'ok',
  name || CASE WHEN partitioned THEN ', partitioned,' ELSE '' END || ' matches the migrations', ''
FROM key_table
UNION ALL
SELECT 'critical',
  format(
    CASE WHEN is_taken THEN '%I.idempotency_keys is not the table of pg_idempotency'
      ELSE 'the table %I.idempotency_keys is missing' END,
    n.nspname),
  CASE WHEN NOT is_taken THEN {migrate_up}
      || E'\n-- Then give your service and your job access again: see docs/operating.md#access.'
    ELSE '-- If the table belongs to your application, remove our functions, '
      'and install in a new schema: see docs/install.md#install.' END
FROM installed AS n,
  LATERAL (
    SELECT to_regclass(format('%I.idempotency_keys', n.nspname)) IS NOT NULL) AS name (is_taken)
WHERE NOT EXISTS (SELECT FROM key_table)
UNION ALL
SELECT 'critical',
  format('%s is unlogged: a crash of the server empties it, and retries run again', name),
  format(E'-- Requests wait while this rewrites the table.\nALTER TABLE %s SET LOGGED;', name)
FROM key_table WHERE relpersistence <> 'p'
UNION ALL (
SELECT p.status, format('the column %I %s', p.name, p.found), concat_ws(E'\n',
  CASE WHEN p.remedy LIKE '% TYPE %' THEN '-- Requests wait while this rewrites the table.'
    WHEN p.remedy LIKE '% SET NOT NULL' THEN '-- Requests wait while this reads the table.' END,
  format('ALTER TABLE %s %s;', t.name, p.remedy))
FROM key_table AS t, column_problem AS p WHERE p.status IS NOT NULL ORDER BY p.position)
UNION ALL
SELECT CASE WHEN definition LIKE 'PRIMARY KEY%' THEN 'critical' ELSE 'warning' END,
  'there is no ' || definition,
  format(
    E'-- Requests wait while this reads the table.\n'
    'ALTER TABLE %s DROP CONSTRAINT IF EXISTS %I, ADD CONSTRAINT %I %s;',
    name, old_name, new_name, new_definition)
FROM constraint_problem
UNION ALL
SELECT 'warning',
  coalesce('the index ' || broken.name || ' is not valid', 'there is no index on expires_at')
    || ': the cleanup reads the whole table',
  CASE WHEN broken.name IS NOT NULL AND NOT t.partitioned
    THEN format('REINDEX INDEX CONCURRENTLY %s;', broken.name)
    WHEN t.partitioned
      THEN format(E'-- Requests wait while this reads the table.\nCREATE INDEX ON %s (expires_at);',
        t.name)
    ELSE format('CREATE INDEX CONCURRENTLY ON %s (expires_at);', t.name) END
FROM key_table AS t LEFT JOIN (SELECT min(name) AS name FROM expiry_index) AS broken ON true
WHERE NOT EXISTS (SELECT FROM expiry_index WHERE indisvalid)
