-- The SQL interface of today, grouped by task. A new installation runs this file. An older one gets
-- the same through the scripts in the folder released, and through update.sql, which the build
-- fills with what has changed. make check-upgrade compares both ways. comments.sql explains each
-- function.
--
-- The extension holds code only. idempotency_install() or the migrations create the table
-- idempotency_keys, in the schema of the extension.
\echo Use "CREATE EXTENSION pg_idempotency" to load this file. \quit

-- Run an operation once.

CREATE FUNCTION idempotency_begin(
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

CREATE FUNCTION idempotency_complete(
  principal_id uuid,
  key uuid,
  response_status integer,
  response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL
)
RETURNS jsonb
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_complete';

CREATE FUNCTION idempotency_save_final(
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

CREATE FUNCTION idempotency_key(VARIADIC parts text[])
RETURNS uuid
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_key';

-- Respond to an HTTP request. docs/protocol.md describes these functions.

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

CREATE FUNCTION idempotency_mark(
  principal_id uuid,
  key uuid,
  attempt uuid,
  always boolean DEFAULT false
)
RETURNS boolean
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_mark';

CREATE FUNCTION idempotency_has_deferrable()
RETURNS boolean
LANGUAGE c STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_has_deferrable';

CREATE PROCEDURE idempotency_check_deferred(every boolean DEFAULT false)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_check_deferred';

-- The older functions for HTTP.

CREATE FUNCTION idempotency_begin_request(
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

CREATE FUNCTION idempotency_end_request(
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

CREATE FUNCTION idempotency_end_with_headers(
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

CREATE FUNCTION idempotency_find_request(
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

CREATE FUNCTION idempotency_key_of_header(value text)
RETURNS uuid
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_key_of_header';

COMMENT ON FUNCTION idempotency_key_of_header(text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid under '
'this session''s `key_format`, so use `idempotency_lookup` to find a request. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

CREATE FUNCTION idempotency_fingerprint(method text, path text, body bytea)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint';

CREATE FUNCTION idempotency_fingerprint(method text, path text, body text DEFAULT NULL)
RETURNS bytea
LANGUAGE c IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'idempotency_fingerprint_of_text';

-- Configure.

CREATE FUNCTION idempotency_configure(name text, value text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home text := (
    SELECT quote_ident(nspname)
    FROM pg_extension
    JOIN pg_namespace AS n ON n.oid = extnamespace
    WHERE extname = 'pg_idempotency');
BEGIN
  IF name IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'name must not be null',
      DETAIL = 'The function needs a value for the argument "name".',
      HINT = 'Pass a value, for example by name: name => ...';
  END IF;
  -- Any function in C loads the library, which checks the value. Everybody may call this one, and
  -- it reads no setting.
  EXECUTE format('SELECT %s.idempotency_key_of_header(NULL::text)', home);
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
  WHERE s.name = 'idempotency.' || $1 AND s.source = 'database';
END
$$;

CREATE FUNCTION idempotency_setting(name text)
RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'idempotency_setting';

CREATE FUNCTION idempotency_lookup(
  user_id text, key text, tenant text DEFAULT NULL, guest boolean DEFAULT false)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_lookup';

CREATE FUNCTION idempotency_open_cases()
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_open_cases';

CREATE FUNCTION idempotency_stored_secrets(sample integer DEFAULT 20000)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'idempotency_stored_secrets';

CREATE FUNCTION idempotency_version()
RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT extversion FROM pg_extension WHERE extname = 'pg_idempotency'
$$;

-- Clean up.

CREATE PROCEDURE idempotency_cleanup(batch_size integer DEFAULT NULL)
LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_cleanup';

-- The build appends the other files that scripts.sh lists. Among them, shared.sql has the
-- view idempotency_waiting, and install.sql has idempotency_install.

-- Privileges. idempotency_install grants the first two lists to idempotency_app and
-- idempotency_worker.

REVOKE ALL ON FUNCTION
  idempotency_begin, idempotency_complete, idempotency_save_final, idempotency_key,
  idempotency_begin_request, idempotency_end_request,
  idempotency_lookup, idempotency_open_cases, idempotency_stored_secrets,
  idempotency_fingerprint(text, text, bytea), idempotency_fingerprint(text, text, text)
FROM PUBLIC;
REVOKE ALL ON PROCEDURE idempotency_cleanup FROM PUBLIC;

-- Every role may call these functions, because they need the caller's own privileges on the table.
GRANT EXECUTE ON FUNCTION
  idempotency_version, idempotency_setting, idempotency_configure, idempotency_open,
  idempotency_close, idempotency_end_with_headers, idempotency_find_request,
  idempotency_key_of_header
TO PUBLIC;

-- A handler can change its role, so every role may mark. Knowing the attempt's id is the
-- permission.
GRANT EXECUTE ON FUNCTION idempotency_mark TO PUBLIC;

-- These routines do nothing that their caller could not do with SET CONSTRAINTS.
GRANT EXECUTE ON ROUTINE idempotency_has_deferrable, idempotency_check_deferred TO PUBLIC;
