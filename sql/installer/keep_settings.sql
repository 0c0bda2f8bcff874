-- Moves the settings into the table when the SQL-only installation replaces the extension. The
-- extension also stores them with ALTER DATABASE. Those values would win over the table, and
-- without the extension only a superuser could change them.
DO $$
DECLARE
  settings regclass := to_regclass(
    current_setting('idempotency_migrate.home') || '.idempotency_settings');
  name text;
  value text;
BEGIN
  IF current_setting('idempotency_migrate.installed') <> 'extension'
    OR current_setting('idempotency_migrate.wanted') <> 'portable'
  THEN
    RETURN;
  END IF;

  FOR name, value IN EXECUTE format('SELECT * FROM %s.idempotency_install_database_settings()',
    current_setting('idempotency_migrate.home'))
  LOOP
    EXECUTE format(
      'INSERT INTO %s VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = $2', settings)
    USING name, value;
    EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  END LOOP;
END
$$;
