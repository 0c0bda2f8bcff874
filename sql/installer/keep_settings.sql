-- Moves the settings when the kind of installation changes. The extension stores a database's
-- settings with ALTER DATABASE, and the SQL-only installation stores them in a table.
DO $$
DECLARE
  settings regclass := to_regclass(
    current_setting('idempotency_migrate.home') || '.idempotency_settings');
  installed text := current_setting('idempotency_migrate.installed');
  wanted text := current_setting('idempotency_migrate.wanted');
  of_database jsonb := (
    SELECT coalesce(jsonb_object_agg(pair[1], pair[2]), '{}')
    FROM pg_db_role_setting
    JOIN pg_database AS d ON d.oid = setdatabase
    CROSS JOIN unnest(setconfig) AS item
    CROSS JOIN regexp_match(item, '^idempotency[.]([^=]+)=(.*)$') AS pair
    WHERE datname = current_database() AND setrole = 0 AND pair IS NOT NULL);
  name text;
  value text;
BEGIN
  IF installed = 'portable' AND wanted = 'extension' AND settings IS NOT NULL THEN
    FOR name, value IN EXECUTE format('DELETE FROM %s RETURNING name, value', settings) LOOP
      -- A value that ALTER DATABASE has set wins over the value in the table idempotency_settings.
      CONTINUE WHEN of_database ? name;
      EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
      SET LOCAL idempotency_migrate.changes =
        'the settings hold in new connections, so let your services reconnect';
    END LOOP;
  ELSIF installed = 'extension' AND wanted = 'portable' THEN
    EXECUTE format('DELETE FROM %s', settings);
    FOR name, value IN SELECT * FROM jsonb_each_text(of_database) LOOP
      EXECUTE format('INSERT INTO %s VALUES ($1, $2)', settings) USING name, value;
      EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
    END LOOP;
  END IF;
END
$$;
