-- Creates or updates the extension. After an update, it writes a line for the operator into the
-- setting idempotency_migrate.changes.
DO $$
DECLARE
  home text := current_setting('idempotency_migrate.home');
  our_version text := current_setting('idempotency_migrate.version');
  version text;
  newest text;
BEGIN
  IF current_setting('idempotency_migrate.wanted') <> 'extension' THEN
    RETURN;
  END IF;

  SELECT installed_version, default_version INTO version, newest
  FROM pg_available_extensions
  WHERE name = 'pg_idempotency';
  IF string_to_array(newest, '.')::integer[] < string_to_array(our_version, '.')::integer[] THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the extension pg_idempotency on this server is too old',
      DETAIL = format('Its files have version %s.', newest),
      HINT = format('Install the files of version %s on the server (see docs/upgrading.md). '
        'Then run this again.', our_version);
  END IF;

  IF current_setting('idempotency_migrate.replace')::boolean THEN
    BEGIN
      EXECUTE format('CREATE EXTENSION pg_idempotency SCHEMA %s', home);
    EXCEPTION WHEN undefined_file OR feature_not_supported OR insufficient_privilege THEN
      IF newest IS NOT NULL
        AND (SQLSTATE = '58P01' OR SQLSTATE = '42501' AND current_setting('is_superuser')::boolean)
      THEN
        RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
          DETAIL = 'The server has the extension pg_idempotency, but cannot load its library.',
          HINT = 'Build the extension for this server, and install it again. To do without the '
            'extension, run: pg_idempotency portable CONNINFO --schema ' || home;
      END IF;
      RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
        HINT = CASE WHEN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL
          THEN 'Citus needs the extension. Install its files on every node, and run this as a '
            'superuser.'
          ELSE 'If this server does not offer the extension, or you may not install it, '
            'run: migrate portable CONNINFO --schema ' || home
        END;
    END;
    RETURN;
  END IF;

  IF version <> newest THEN
    BEGIN
      ALTER EXTENSION pg_idempotency UPDATE;
    EXCEPTION WHEN insufficient_privilege THEN
      RAISE insufficient_privilege USING MESSAGE = SQLERRM,
        DETAIL = format('The extension has version %s.', version),
        HINT = 'As its owner, run: ALTER EXTENSION pg_idempotency UPDATE;';
    END;
    PERFORM set_config('idempotency_migrate.changes',
      format('updated the extension from %s to %s', version, newest), true);
  END IF;
END
$$;
