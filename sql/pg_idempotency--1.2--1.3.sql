-- From version 1.2 to 1.3. The released functions keep their names, arguments, results, owners, grants and C symbols.
-- The build appends shared.sql and install.sql.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

CREATE OR REPLACE FUNCTION idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (SELECT quote_ident(nspname) FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency');
BEGIN
  IF name IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'name must not be null', DETAIL = 'The function needs a value for the argument "name".',
      HINT = 'Pass a value, for example by name: name => ...';
  END IF;
  -- Any function in C loads the library, which checks the value. Everybody may call this one, and it reads no setting.
  EXECUTE format('SELECT %s.idempotency_key_of_header(NULL)', home);
  IF value IS NOT NULL THEN
    EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
    PERFORM set_config('idempotency.' || name, value, false);
    RETURN;
  END IF;
  EXECUTE format('RESET idempotency.%I', name);
  EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  -- RESET goes back to the value that the session began with.
  PERFORM set_config(s.name, s.boot_val, false) FROM pg_settings AS s WHERE s.name = 'idempotency.' || $1 AND s.source = 'database';
END
$$;

COMMENT ON FUNCTION idempotency_configure IS
'Stores a setting for this database, such as idempotency_configure(''key_ttl'', ''2 days''). Null resets it. It holds in this session and in new ones, so let your services reconnect. Only the owner of the database can do that.';

COMMENT ON PROCEDURE idempotency_cleanup IS
'Deletes expired keys in batches and commits after each. For a partitioned table it adds partitions and empties expired ones. Runs with the privileges of the owner of the table.';

CREATE FUNCTION idempotency_open(
  request jsonb,
  previous json DEFAULT NULL,
  OUT next text,
  OUT status integer,
  OUT headers json,
  OUT body bytea,
  OUT claim json
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_open';

COMMENT ON FUNCTION idempotency_open IS
'Begins an HTTP request or one of its steps. request has the user, the key, the action and the fingerprint. next says what to do: run, send, skip, committed or commit_and_again.';

CREATE FUNCTION idempotency_close(
  claim json,
  response jsonb,
  body bytea DEFAULT NULL,
  OUT next text,
  OUT status integer,
  OUT headers json,
  OUT body bytea,
  OUT claim json
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_close';

COMMENT ON FUNCTION idempotency_close IS
'Ends what idempotency_open has begun. response has the status and the headers of the handler. next says what to do: commit, undo, send or again.';

GRANT EXECUTE ON FUNCTION idempotency_open, idempotency_close TO PUBLIC;
