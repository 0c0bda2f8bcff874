-- Step 2 of remove: drops the installation, its tables and its settings. It prints the identity of
-- the job, and then what it did. check.sql has shown that CASCADE reaches nothing else.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  installed text := current_setting('idempotency_migrate.installed');
  tables text := current_setting('idempotency_migrate.tables');
  identity jsonb := current_setting('idempotency_migrate.identity');
  report text[] := '{}';
  statement text;
  setting text;
BEGIN
  -- The extension also stores its settings with ALTER DATABASE.
  FOR setting IN
    SELECT split_part(entry, '=', 1)
    FROM pg_db_role_setting
    JOIN pg_database AS d ON d.oid = setdatabase
    CROSS JOIN unnest(setconfig) AS entry
    WHERE datname = current_database() AND setrole = 0 AND entry ~ '^idempotency[.][a-z_]+='
    AND installed = 'extension'
  LOOP
    EXECUTE format('ALTER DATABASE %I RESET %s', current_database(), setting);
    report := report || format('reset %s', setting);
  END LOOP;

  IF tables <> '' THEN
    EXECUTE format('DROP TABLE %s CASCADE', tables);
    report := report || format('dropped the tables %s', tables);
  END IF;
  IF installed = 'extension' THEN
    DROP EXTENSION IF EXISTS pg_idempotency CASCADE;
    report := report || 'dropped the extension'::text;
  ELSIF installed = 'portable' THEN
    FOR statement IN
      SELECT format('DROP %s IF EXISTS %s CASCADE', kind, string_agg(object, ', '))
      FROM json_to_recordset(current_setting('idempotency_migrate.before')::json)
        AS before (kind text, object text, is_ours boolean)
      WHERE is_ours AND kind <> 'TRIGGER'
      GROUP BY kind
      ORDER BY array_position('{VIEW, ROUTINE, TYPE}', kind)
    LOOP
      EXECUTE statement;
    END LOOP;
    report := report || 'dropped the SQL-only installation'::text;
  END IF;

  -- A schema of another name may have been there before us, even if it is empty.
  IF home = 'idempotency' AND report <> '{}' THEN
    BEGIN
      DROP SCHEMA idempotency;
      report := report || 'dropped the schema idempotency'::text;
    EXCEPTION WHEN dependent_objects_still_exist OR insufficient_privilege THEN
      report := report || format('kept the schema idempotency: %s', SQLERRM);
    END;
  END IF;
  -- PostgreSQL would refuse to drop our roles while they have privileges here.
  FOR statement IN
    SELECT format('REVOKE ALL ON SCHEMA %s FROM %I', home, rolname)
    FROM pg_roles
    WHERE report <> '{}' AND to_regnamespace(home) IS NOT NULL
    AND current_setting('is_superuser')::boolean
    AND (rolname = 'idempotency_owner'
      OR rolname = identity ->> 'cleaner' AND (identity ->> 'is_worker')::boolean)
  LOOP
    EXECUTE statement;
  END LOOP;
  PERFORM set_config('idempotency_migrate.report', array_to_string(report, E'\n'), true);
END
$$;
SELECT current_setting('idempotency_migrate.identity');
SELECT report FROM current_setting('idempotency_migrate.report') AS report WHERE report <> '';
