-- Declares the functions of the extension, grouped by task. sql/install/comments.sql explains each.
--
-- The extension holds code only. idempotency_install() or the migrations create the table
-- idempotency_keys, in the schema of the extension.

-- Run an operation once.

CREATE FUNCTION @extschema@.idempotency_begin(
  principal_id uuid,
  key uuid,
  action text,
  request_sha256 bytea,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT outcome text,
  OUT response_status smallint,
  OUT response_body jsonb,
  OUT resource_id uuid,
  OUT expires_at timestamptz
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_begin';

CREATE FUNCTION @extschema@.idempotency_complete(
  principal_id uuid,
  key uuid,
  response_status integer,
  response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL
)
RETURNS jsonb
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_complete';

CREATE FUNCTION @extschema@.idempotency_save_final(
  principal_id uuid,
  key uuid,
  action text,
  request_sha256 bytea,
  response_status integer,
  response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT outcome text,
  OUT response_status smallint,
  OUT response_body jsonb,
  OUT resource_id uuid,
  OUT expires_at timestamptz
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_save_final';

CREATE FUNCTION @extschema@.idempotency_key(VARIADIC parts text[])
RETURNS uuid
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_key';

CREATE FUNCTION @extschema@.idempotency_jsonb(document text)
RETURNS jsonb
LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_jsonb';

-- Respond to an HTTP request. docs/protocol.md describes these functions.

CREATE FUNCTION @extschema@.idempotency_open(
  request jsonb,
  previous json DEFAULT NULL,
  OUT next text,
  OUT status integer,
  OUT headers json,
  OUT body bytea,
  OUT claim json
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_open';

CREATE FUNCTION @extschema@.idempotency_close(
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

CREATE FUNCTION @extschema@.idempotency_mark(
  principal_id uuid,
  key uuid,
  attempt uuid,
  always boolean DEFAULT false
)
RETURNS boolean
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_mark';

CREATE FUNCTION @extschema@.idempotency_has_deferrable()
RETURNS boolean
LANGUAGE c STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_has_deferrable';

CREATE PROCEDURE @extschema@.idempotency_check_deferred(every boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_check_deferred';

-- Respond to an HTTP request from code in SQL, without a library.

CREATE FUNCTION @extschema@.idempotency_begin_request(
  principal_id uuid,
  key text,
  action text,
  request_sha256 bytea,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_begin_request';

CREATE FUNCTION @extschema@.idempotency_end_request(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  OUT stored boolean,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_end_request';

CREATE FUNCTION @extschema@.idempotency_end_with_headers(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  headers json DEFAULT '{}',
  OUT stored boolean,
  OUT headers json,
  OUT body text
)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_end_with_headers';

CREATE FUNCTION @extschema@.idempotency_find_request(
  principal_id uuid,
  key text,
  request_sha256 bytea DEFAULT NULL,
  location text DEFAULT NULL,
  correlation_id text DEFAULT NULL,
  at timestamptz DEFAULT NULL,
  OUT status integer,
  OUT headers json,
  OUT body text
)
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_find_request';

CREATE FUNCTION @extschema@.idempotency_key_of_header(value text)
RETURNS uuid
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_key_of_header';

COMMENT ON FUNCTION @extschema@.idempotency_key_of_header(text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid under '
'this session''s `key_format`, so use `idempotency_lookup` to find a request. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

CREATE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body bytea)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint';

CREATE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body text DEFAULT NULL)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint_of_text';

-- Configure.

CREATE FUNCTION @extschema@.idempotency_store_setting(name text, value text)
RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_store_setting';

COMMENT ON FUNCTION @extschema@.idempotency_store_setting(text, text) IS
'Internal: lets the owner of the database write a row of idempotency_settings.';

CREATE FUNCTION @extschema@.idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
BEGIN
  IF name IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'name must not be null',
      DETAIL = 'The function needs a value for the argument "name".',
      HINT = 'Pass a value, for example by name: name => ...';
  END IF;
  -- The table serves copies of the database. ALTER DATABASE serves SHOW, the workers of Citus, and
  -- sessions with an older library. This call also loads the library, which then checks the value.
  EXECUTE format('SELECT %s.idempotency_store_setting($1, $2)', home) USING name, value;
  IF value IS NOT NULL THEN
    EXECUTE format('ALTER DATABASE %I SET idempotency.%I = %L', current_database(), name, value);
    PERFORM set_config('idempotency.' || name, value, false);
    RETURN;
  END IF;
  EXECUTE format('RESET idempotency.%I', name);
  EXECUTE format('ALTER DATABASE %I RESET idempotency.%I', current_database(), name);
  -- RESET goes back to the value that the session began with.
  PERFORM set_config(s.name, s.boot_val, false)
  FROM pg_settings AS s
  WHERE s.name = 'idempotency.' || $1 AND s.source IN ('database', 'global');
END
$$;

CREATE FUNCTION @extschema@.idempotency_setting(name text)
RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_setting';

CREATE FUNCTION @extschema@.idempotency_lookup(
  user_id text, key text, tenant text DEFAULT NULL, guest boolean DEFAULT false)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_lookup';

CREATE FUNCTION @extschema@.idempotency_open_cases()
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_open_cases';

CREATE FUNCTION @extschema@.idempotency_unfinished_stats()
RETURNS TABLE (requests bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_unfinished_stats';

CREATE FUNCTION @extschema@.idempotency_stored_secrets(sample integer DEFAULT 20000)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_stored_secrets';

CREATE FUNCTION @extschema@.idempotency_version()
RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$SELECT '@version@'$$;

-- Update.

CREATE FUNCTION @extschema@.idempotency_run_as_owner(owned regclass, statement text)
RETURNS bigint
LANGUAGE c VOLATILE STRICT PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_run_as_owner';

COMMENT ON FUNCTION @extschema@.idempotency_run_as_owner(regclass, text) IS
'Internal: runs a statement as the owner of a table, whose privileges the caller must have, and '
'counts its rows.';

-- Clean up.

CREATE PROCEDURE @extschema@.idempotency_cleanup(batch_size integer DEFAULT NULL)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_cleanup';
