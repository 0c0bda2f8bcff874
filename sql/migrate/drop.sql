-- Removes the functions of either edition. The keys and the settings stay.
DO $$
DECLARE
  keys regclass := to_regclass(current_setting('idempotency_migrate.home') || '.idempotency_keys');
  installed text := current_setting('idempotency_migrate.installed');
  statement text;
BEGIN
  IF installed = 'none' OR NOT current_setting('idempotency_migrate.replace')::boolean THEN
    RETURN;
  END IF;

  -- Requests wait from here on. Those that have begun with the old functions run again.
  IF keys IS NOT NULL THEN
    EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', keys);
  END IF;
  IF installed = 'extension' THEN
    DROP EXTENSION pg_idempotency;
    RETURN;
  END IF;

  -- Without CASCADE: a view of the application that calls a function must not vanish. One
  -- statement can drop objects that depend on each other, except for triggers.
  FOR statement IN
    SELECT format('DROP %s %s', kind, string_agg(object, ', '))
    FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
      AS before (kind text, object text, is_ours boolean)
    WHERE is_ours
    GROUP BY kind, CASE kind WHEN 'TRIGGER' THEN object END
    ORDER BY array_position('{TRIGGER, VIEW, ROUTINE, TYPE}', kind)
  LOOP
    EXECUTE statement;
  END LOOP;
END
$$;
