-- From version 1.2 to 1.3. The released functions keep their names, arguments, results, owners, grants and C symbols.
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
'Stores a setting for this database, such as idempotency_configure(''key_ttl'', ''2 days''). Null takes it back. It holds in this session and in new ones, so let your services reconnect. Only the owner of the database can do that.';

CREATE FUNCTION idempotency_may_have_written(keys regclass)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A write keeps its lock on the table until it is committed or rolled back. A lock on rows takes a weaker one.
  -- Among the keys it is the other way round: the claim writes there, and a library locks the key of a step that has had an effect.
  PERFORM FROM pg_locks
  WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
  AND (mode = 'RowShareLock') = (coalesce(pg_partition_root(relation), relation) = keys)
  AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation AND relkind IN ('i', 'I', 'S', 't'));
  IF FOUND OR NOT current_setting('track_counts')::boolean THEN
    RETURN true;
  END IF;
  -- A write to a system catalog may have released its lock. Their OIDs are below 16384.
  RETURN EXISTS (SELECT FROM pg_class WHERE oid < 16384 AND relkind = 'r'
    AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid) > 0);
END
$$;

COMMENT ON FUNCTION idempotency_may_have_written IS
'False if this transaction has surely kept no write outside of the table of keys. idempotency_end_with_headers asks this before it stores a page.';

GRANT EXECUTE ON FUNCTION idempotency_may_have_written TO PUBLIC;

CREATE FUNCTION @extschema@.idempotency_add_principal(id uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  -- A table of another name, such as the users of the application, is not ours to fill.
  principals regclass := (
    SELECT confrelid FROM pg_constraint JOIN pg_class ON pg_class.oid = confrelid
    WHERE conrelid = '@extschema@.idempotency_keys'::regclass AND contype = 'f' AND relname = 'principals'
    LIMIT 1);
BEGIN
  IF principals IS NULL THEN
    RETURN false;
  END IF;
  EXECUTE format('INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING', principals) USING id;
  RETURN true;
EXCEPTION WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request'
    USING DETAIL = SQLERRM || '.',
    HINT = format('Insert it before the request, or run: GRANT INSERT ON %s TO %I;', principals, CURRENT_USER);
  RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_principal IS
'Part of idempotency_open: inserts a principal with the privileges of its caller. False if that is not possible.';

GRANT EXECUTE ON FUNCTION @extschema@.idempotency_add_principal TO PUBLIC;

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
