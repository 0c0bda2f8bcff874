-- The end of the extension's script. An update also completes the tables and their privileges, so
-- that no request meets the new functions without them.
DO $$
DECLARE
  home regnamespace := '@extschema@';
  known name[] := current_setting('idempotency_migrate.known');
  outside text := format('SELECT %s.idempotency_outside_script($1)', home);
BEGIN
  -- A restore runs this script before it creates the tables, so their owner exists on each server.
  PERFORM @extschema@.idempotency_install_role();
  IF to_regclass(home || '.idempotency_keys') IS NULL THEN
    RETURN;
  ELSIF EXISTS (SELECT FROM pg_extension WHERE extname = 'citus') THEN
    -- Citus runs this script on each node, and passes on no command that a script runs.
    IF known <> '{}' AND current_setting('application_name') !~ '^citus_internal'
      AND coalesce(current_setting('idempotency_migrate.home', true), '') = ''
    THEN
      RAISE WARNING 'the update has left the tables and their privileges as they were' USING
        DETAIL = 'On Citus, the owner of the tables first needs a login on each node.',
        HINT = 'Run pg_idempotency setup, or migrations/migrate up.';
    END IF;
    RETURN;
  END IF;

  EXECUTE outside USING format(
    'SELECT %1$s.idempotency_install_new_routines(%1$L::regnamespace, %2$L::name[])', home, known);
  IF known <> '{}' THEN
    SET LOCAL client_min_messages = DEFAULT; -- PostgreSQL turns notices off for a script
    EXECUTE outside USING format($do$
      DO $install$
      DECLARE
        change text;
      BEGIN
        FOR change IN SELECT %s.idempotency_install() LOOP
          RAISE NOTICE '%%', change;
        END LOOP;
      END
      $install$
      $do$, home);
  END IF;
END
$$;

DROP FUNCTION @extschema@.idempotency_outside_script(text);
