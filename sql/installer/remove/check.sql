-- Step 1 of remove: finds our tables, and refuses if the removal would take anything else with it.
-- It runs no code of the installation, which may belong to a less privileged role. It reads the
-- setting idempotency_migrate.drops_keys, and puts the tables into idempotency_migrate.tables.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  -- The application may have tables with the same names. Extra columns make principals its own.
  tables regclass[] := ARRAY(
    SELECT c.oid
    FROM pg_class AS c,
      obj_description(c.oid, 'pg_class') AS comment,
      LATERAL (SELECT count(*) > 0 FROM pg_constraint
        WHERE conrelid = c.oid AND conname = 'made_by_pg_idempotency') AS sign (has_sign)
    WHERE relnamespace = to_regnamespace(home) AND relkind IN ('r', 'p') AND CASE relname
      WHEN 'idempotency_keys'
        THEN comment LIKE '% the functions of pg_idempotency.' OR installed <> 'none' AND EXISTS (
          SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'request_sha256')
      WHEN 'idempotency_settings' THEN has_sign OR installed = 'portable'
      WHEN 'principals'
        THEN (has_sign OR comment LIKE 'Who sends requests; idempotency keys %') AND NOT EXISTS (
          SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 1 AND NOT attisdropped)
    END
    ORDER BY relname);
  keys regclass := to_regclass(home || '.idempotency_keys');
  hint text := 'To drop them, pass --drop-keys. A retry of their requests would then run again.';
  as_owner text := current_setting('idempotency_migrate.as_owner');
  dependents text;
  stored bigint;
BEGIN
  PERFORM set_config('idempotency_migrate.tables', array_to_string(tables, ', '), true);
  IF tables <> '{}' THEN
    EXECUTE format('LOCK TABLE %s', current_setting('idempotency_migrate.tables'));
  END IF;

  WITH RECURSIVE ours (classid, objid) AS (
    SELECT 'pg_class'::regclass::oid, unnest(tables)::oid
    UNION
    SELECT classid, objid
    FROM pg_depend
    WHERE classid = 'pg_extension'::regclass
    AND (pg_identify_object(classid, objid, 0)).identity = 'pg_idempotency'
    UNION
    SELECT CASE kind WHEN 'ROUTINE' THEN 'pg_proc' WHEN 'VIEW' THEN 'pg_class'
      WHEN 'TYPE' THEN 'pg_type' ELSE 'pg_trigger' END::regclass, oid
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (oid oid, kind text, is_ours boolean)
    WHERE is_ours
    UNION
    -- Their parts, such as indexes, partitions, policies and the members of the extension.
    SELECT d.classid, d.objid
    FROM ours
    JOIN pg_depend AS d ON (refclassid, refobjid) = (ours.classid, ours.objid)
    WHERE deptype <> 'n'
  )
  SELECT string_agg(DISTINCT format('%s depends on %s.',
    pg_describe_object(d.classid, d.objid, objsubid),
    pg_describe_object(refclassid, refobjid, 0)), E'\n')
  INTO dependents
  FROM ours
  JOIN pg_depend AS d ON (refclassid, refobjid) = (ours.classid, ours.objid)
  WHERE (d.classid, d.objid) NOT IN (TABLE ours);
  IF dependents IS NOT NULL THEN
    RAISE dependent_objects_still_exist USING MESSAGE = 'other objects depend on pg_idempotency',
      DETAIL = dependents,
      HINT = 'Change or drop them, and run this again.';
  END IF;

  IF (keys = ANY (tables)) IS NOT TRUE
    OR current_setting('idempotency_migrate.drops_keys')::boolean
    OR installed = 'portable' AND pg_relation_size(keys) = 0
  THEN
    RETURN;
  ELSIF as_owner = '' THEN
    RAISE object_in_use USING MESSAGE = format('the table %s may have stored keys', keys),
      DETAIL = 'A policy hides its rows, or reading them could run code of its owner.',
      HINT = hint;
  END IF;
  EXECUTE format(as_owner, format('SELECT FROM %s LIMIT 1', keys)) INTO stored;
  IF stored > 0 THEN
    RAISE object_in_use USING MESSAGE = format('the table %s has stored keys', keys), HINT = hint;
  END IF;
END
$$;
