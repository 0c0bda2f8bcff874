-- Checks that no trigger changes the keys, and the foreign key is checked.
WITH {key_table}, {part}, disabled AS (
  SELECT tgrelid::regclass AS name, tgname, contype = 'f' AS is_key
  FROM pg_trigger LEFT JOIN pg_constraint AS c ON c.oid = tgconstraint
  WHERE tgenabled IN ('D', 'R') AND (contype = 'f' AND conrelid IN (SELECT oid FROM part)
    OR tgname = 'idempotency_check_completed' AND tgrelid IN (SELECT oid FROM part))
)
SELECT 'ok', 'no trigger changes the keys, and the foreign key triggers are enabled', ''
UNION ALL
SELECT 'warning',
  format('triggers of %s are disabled: %s', name,
    CASE WHEN bool_or(is_key) THEN 'the foreign key is not checked'
    ELSE 'a program can commit a key without its response' END),
  string_agg(format('ALTER TABLE %s ENABLE TRIGGER %I;', name, tgname), E'\n')
FROM disabled GROUP BY name
UNION ALL
SELECT 'warning',
  format(
    'the trigger %I runs before a key is stored: if it returns NULL or changes the row, '
    'requests fail or run twice',
    tgname),
  format(
    E'-- If its function does that, change it or disable the trigger. '
    'Otherwise pass --skip triggers.\n\\sf %s',
    tgfoid::regprocedure)
FROM pg_trigger
WHERE tgrelid IN (SELECT oid FROM part) AND NOT tgisinternal AND tgparentid = 0 AND tgenabled <> 'D'
AND tgtype & 7 = 7  -- BEFORE INSERT FOR EACH ROW
