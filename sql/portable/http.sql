-- The header Idempotency-Key, and the HTTP functions for code in SQL, in PL/pgSQL.

-- Keep this function a single SQL expression without a SET clause, so that the planner can inline
-- it and save the cost of a call.
CREATE FUNCTION @extschema@.idempotency_is_uuidv7(value text)
RETURNS boolean
LANGUAGE sql STABLE
RETURN value LIKE '______________7%'
  AND pg_catalog.strpos('89ab', pg_catalog.substr(value, 20, 1)) > 0
  AND @extschema@.idempotency_is_uuid(value);

COMMENT ON FUNCTION @extschema@.idempotency_is_uuidv7(text) IS
'Internal: whether a header is a bare UUIDv7, which is a key in every format.';

-- Reads the value of a header Idempotency-Key, bare or as a quoted string (RFC 9651), whose
-- parameters are ignored. Returns NULL if the value does not have the format.
CREATE FUNCTION @extschema@.idempotency_key_of_header(
  value text, format text DEFAULT @extschema@.idempotency_setting('key_format'::text))
RETURNS uuid
LANGUAGE plpgsql STABLE
-- The function sets its own search_path. Otherwise PostgreSQL would spend time on planning it again
-- whenever a caller has a different search_path.
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  bare text;
  is_quoted boolean;
BEGIN
  IF @extschema@.idempotency_is_uuidv7(value) THEN
    RETURN value::uuid;
  ELSIF octet_length(value) > 1024 THEN -- the libraries cut a longer value off
    RETURN NULL;
  END IF;

  bare := btrim(value, E' \t');
  is_quoted := bare LIKE '"%';
  IF is_quoted THEN
    IF length(regexp_replace(bare, $re$^"(?:[^"\\]|\\.)*"$re$, '')) > 255 THEN
      RETURN NULL; -- the parameters are too long
    END IF;
    -- Parse a quoted header value with optional parameters (RFC 9651), such as "abc";n=1. The first
    -- line of the pattern matches the quoted key, and the second a parameter's name. The further
    -- lines match the types that a parameter's value can have.
    bare := substring(bare FROM
      E'^"((?:[ !#-\\[\\]-~]|\\\\["\\\\])*)"'
      '(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:'
        '-?[0-9]{1,12}[.][0-9]{1,3}'
        '|-?[0-9]{1,15}'
        '|"(?:[ !#-\\[\\]-~]|\\\\["\\\\])*"'
        '|[A-Za-z*][-!#$%&''*+.^_`|~0-9A-Za-z:/]*'
        '|:[A-Za-z0-9+/=]*:'
        '|[?][01]'
        '|@-?[0-9]{1,15}'
        '|%"(?:[ !#$&-~]|%[0-9a-f]{2})*"'
      '))?)*$');
    bare := regexp_replace(bare, E'\\\\(.)', E'\\1', 'g');
  END IF;

  IF @extschema@.idempotency_is_uuid(bare)
    AND bare <> '00000000-0000-0000-0000-000000000000'
    AND (format IN ('uuid', 'text')
      OR substr(bare, 15, 1) = '7' AND strpos('89abAB', substr(bare, 20, 1)) > 0)
  THEN
    RETURN bare::uuid;
  ELSIF NOT is_quoted AND bare !~ '^[!#-+.-~-]*$' THEN
    -- An unquoted key has no spaces, quotes or commas. A comma means that two headers were joined.
    RETURN NULL;
  ELSIF length(bare) BETWEEN 1 AND 255
    AND (format = 'text'
      -- Some browsers add their own Idempotency-Key to each form: a quoted number of up to 20
      -- digits. We accept such a key in every format.
      OR is_quoted AND bare ~ '^[0-9]{1,20}$')
  THEN
    RETURN @extschema@.idempotency_key(VARIADIC ARRAY[bare]);
  END IF;
  RETURN NULL;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_key_of_header(text, text) IS
'Converts an `Idempotency-Key` header to its key. Returns null if the header is invalid under '
'this session''s `key_format`, so use `idempotency_lookup` to find a request. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';

CREATE FUNCTION @extschema@.idempotency_is_placeholder(value text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN value IN ('undefined', 'null', 'None', 'NaN', '[object Object]',
  '"undefined"', '"null"', '"None"', '"NaN"', '"[object Object]"');

COMMENT ON FUNCTION @extschema@.idempotency_is_placeholder(text) IS
'Internal: whether a header is the text that a missing variable turns into.';

-- Rows of format 5 and earlier can have a placeholder as their key, which stays valid for as long
-- as it is stored.
CREATE FUNCTION @extschema@.idempotency_is_stored(principal uuid, id uuid)
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id AND k.expires_at > clock_timestamp());
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_is_stored(uuid, uuid) IS
'Internal: whether a key has a row that has not expired.';

-- Tells whether a client may have sent the key of a step, which is a version 8 UUID, as its own
-- key. If key_format is "text", other keys are hashed to version 8 UUIDs too, but a client cannot
-- choose that hash. So the result is true only if the header, "given", contains the UUID itself.
CREATE FUNCTION @extschema@.idempotency_could_be_step(key uuid, given text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN key::text LIKE '______________8%'
  AND pg_catalog.strpos(pg_catalog.lower(given), key::text) > 0;

COMMENT ON FUNCTION @extschema@.idempotency_could_be_step(uuid, text) IS
'Internal: whether the client has sent this very key, and it is of the kind that steps have.';

-- Makes PostgreSQL check each second whether the connection is still open, so that a killed
-- application frees its key. Windows is left out, because PostgreSQL refuses the setting there.
CREATE FUNCTION @extschema@.idempotency_watch_client()
RETURNS text
LANGUAGE sql
RETURN CASE
  WHEN pg_catalog.current_setting('client_connection_check_interval') = '0'
    AND pg_catalog.current_setting('dynamic_shared_memory_type') <> 'windows'
  THEN pg_catalog.set_config('client_connection_check_interval', '1s', true)
END;

COMMENT ON FUNCTION @extschema@.idempotency_watch_client() IS
'Internal: has PostgreSQL watch the connection, so a killed application frees its key in a second.';

-- Limits the idle time of this transaction, because a handler can wait for something that waits for
-- its locks, such as a second connection. PostgreSQL cannot see that deadlock.
CREATE FUNCTION @extschema@.idempotency_limit_idle_time()
RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
  IF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
    RETURN NULL;
  ELSIF @extschema@.idempotency_setting_is('idle_timeout', '30min') THEN
    RETURN set_config('idle_in_transaction_session_timeout', '30min', true);
  END IF;
  RETURN set_config('idle_in_transaction_session_timeout', coalesce(ceil(1000 * extract(
    epoch FROM nullif(@extschema@.idempotency_setting('idle_timeout'::text), 'off')::interval)),
    0)::text, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_limit_idle_time() IS
'Internal: applies idle_timeout to this transaction, unless the session has a limit of its own.';

CREATE FUNCTION @extschema@.idempotency_as_text(
  response @extschema@.idempotency_http_response,
  OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql
AS $$
BEGIN
  IF response.binary_body IS NOT NULL THEN
    RAISE feature_not_supported USING
      MESSAGE = 'the stored response is binary',
      DETAIL = 'idempotency_close has stored it, and this function returns only text.',
      HINT = 'Update the library of this service.';
  END IF;
  status := response.status;
  headers := response.headers;
  body := response.body;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_as_text(@extschema@.idempotency_http_response) IS
'Internal: returns a response as text, and raises an error if it is binary.';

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
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  could_be_step boolean := @extschema@.idempotency_could_be_step(id, key);
  label text := '';
  claim @extschema@.idempotency_claim_result;
  ignored text;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- without a principal or a key, the request runs unprotected
  ELSIF id IS NULL
    OR @extschema@.idempotency_is_placeholder(key)
      AND NOT @extschema@.idempotency_is_stored(principal_id, id)
  THEN
    SELECT p.status, p.headers, p.body INTO status, headers, body
    FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key) AS p;
    RETURN;
  END IF;

  -- The label "(header) " records that a client, and not a step, has chosen this key.
  IF could_be_step AND action <> '' THEN
    label := '(header) ';
  END IF;
  claim := @extschema@.idempotency_claim(
    principal_id, id, label || action, request_sha256, ttl, at, true, id);
  IF claim.outcome = 'started' THEN
    ignored := @extschema@.idempotency_watch_client() || @extschema@.idempotency_limit_idle_time();
    RETURN;
  ELSIF claim.outcome = 'replay'
    AND could_be_step
    AND @extschema@.idempotency_is_of_other_kind(
      '@extschema@.idempotency_keys'::regclass, principal_id, id, action, false)
  THEN
    claim.outcome := 'reuse';
  END IF;

  SELECT * INTO status, headers, body
  FROM @extschema@.idempotency_as_text(@extschema@.idempotency_unless_sealed(
    @extschema@.idempotency_response(claim, location, correlation_id), correlation_id));
  IF claim.outcome IN ('waited', 'unknown_principal') THEN
    RAISE EXCEPTION USING
      ERRCODE = CASE claim.outcome WHEN 'waited' THEN 'IK001' ELSE '23503' END,
      MESSAGE = CASE claim.outcome
        WHEN 'waited' THEN 'the first request with this key is still running'
        ELSE 'the principal does not exist'
      END,
      DETAIL = (
        SELECT row_to_json(response)
        FROM (SELECT status AS status, headers AS headers, body AS body) AS response),
      HINT = 'Roll back, and send the response in the detail.';
  END IF;
END
$$;

-- A SECURITY DEFINER function cannot see who calls it, but the check of its argument's domain can.
CREATE DOMAIN @extschema@.idempotency_id_from_reader AS uuid
CONSTRAINT caller_may_read_idempotency_keys
CHECK (pg_catalog.has_any_column_privilege('@extschema@.idempotency_keys'::text, 'SELECT'));

-- SECURITY DEFINER, because the caller may have no privileges on the table of principals.
CREATE FUNCTION @extschema@.idempotency_has_principal(id @extschema@.idempotency_id_from_reader)
RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  query text;
  is_there boolean;
BEGIN
  FOR query IN
    SELECT format('SELECT EXISTS (SELECT FROM %s %s WHERE %I = $1)',
      CASE WHEN relkind <> 'p' THEN 'ONLY' END, confrelid::regclass, theirs.attname)
    FROM pg_constraint
    JOIN pg_class AS principals ON principals.oid = confrelid
    JOIN pg_attribute AS ours ON ours.attrelid = conrelid AND ARRAY[ours.attnum] = conkey
    JOIN pg_attribute AS theirs ON theirs.attrelid = confrelid AND theirs.attnum = confkey[1]
    WHERE conrelid = '@extschema@.idempotency_keys'::regclass
    AND contype = 'f'
    AND conparentid = 0
    AND ours.attname = 'principal_id'
    -- This function runs as its owner, CURRENT_USER. We search the principals table only if
    -- CURRENT_USER sees all its rows, and the table's owner is a member of CURRENT_USER. Any other
    -- table owner could gain privileges, by making our SELECT run code. If we do not search, we
    -- return true, and the foreign key checks the principal at the claim.
    AND has_column_privilege(confrelid, theirs.attnum, 'SELECT')
    AND NOT row_security_active(confrelid)
    AND pg_has_role(principals.relowner, CURRENT_USER, 'MEMBER')
  LOOP
    EXECUTE query INTO is_there USING id::uuid;
    IF NOT is_there THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_principal(@extschema@.idempotency_id_from_reader) IS
'Internal: whether the foreign keys of the table of keys accept a principal.';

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
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  stored record;
  claim @extschema@.idempotency_claim_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- without a principal or a key, there is nothing to find
  ELSIF id IS NULL THEN
    -- The key is invalid in this session's key_format. The service that stored it may use another
    -- format, so we look it up in the format text, which accepts every key.
    id := @extschema@.idempotency_key_of_header(key, 'text');
    PERFORM FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal_id AND k.key = id;
    IF NOT FOUND THEN
      SELECT p.status, p.headers, p.body INTO status, headers, body
      FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key) AS p;
      RETURN;
    END IF;
  END IF;
  IF length(request_sha256) <> 32 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'request_sha256 must have 32 bytes',
      DETAIL = format('It has %s.', length(request_sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  ELSIF NOT isfinite(at) THEN
    RAISE invalid_parameter_value USING
      MESSAGE = '"at" must be finite',
      HINT = 'Leave it out to use the server''s clock.';
  END IF;

  SELECT * INTO stored
  FROM @extschema@.idempotency_keys AS k
  WHERE k.principal_id = principal_id AND k.key = id;
  IF NOT FOUND THEN
    IF NOT @extschema@.idempotency_has_principal(
      principal_id::@extschema@.idempotency_id_from_reader)
    THEN
      SELECT p.status, p.headers, p.body INTO status, headers, body
      FROM @extschema@.idempotency_problem('unknown_principal', correlation_id) AS p;
    END IF;
  ELSIF stored.expires_at <= coalesce(at, clock_timestamp()) THEN
    RETURN;
  ELSIF stored.state = 'in_progress'
    AND stored.response_status IN (@STATUS_UNMARKED@, @STATUS_MARKED@)
  THEN
    -- An attempt with own commits holds the key.
    SELECT p.status, p.headers, p.body INTO status, headers, body
    FROM @extschema@.idempotency_problem('request_in_progress', correlation_id) AS p;
  ELSIF stored.state = 'completed' THEN
    claim := (
      CASE
        WHEN NOT @extschema@.idempotency_is_comparable(stored.request_sha256::bytea, request_sha256)
        THEN 'other_secret'
        WHEN NOT @extschema@.idempotency_is_same_request(
          stored.request_sha256::bytea, request_sha256)
        THEN 'reuse'
        ELSE 'replay'
      END,
      stored.response_status, stored.response_body, stored.resource_id, NULL, NULL, NULL);
    IF claim.outcome = 'replay' AND claim.response_status = @STATUS_IN_STEPS@ THEN
      RETURN; -- the request has committed a step, but has no response yet
    ELSIF claim.outcome = 'replay'
      AND @extschema@.idempotency_could_be_step(id, key)
      AND @extschema@.idempotency_is_of_other_kind(
        '@extschema@.idempotency_keys'::regclass, principal_id, id, NULL, false)
    THEN
      claim.outcome := 'reuse';
    END IF;
    SELECT * INTO status, headers, body
    FROM @extschema@.idempotency_as_text(@extschema@.idempotency_unless_sealed(
      @extschema@.idempotency_response(claim, location, correlation_id), correlation_id));
  END IF;
END
$$;

-- The argument "given" holds the handler's headers. If it is NULL, the body is treated as JSON.
CREATE FUNCTION @extschema@.idempotency_end_text(
  principal_id uuid, key text, status integer, body text, one_time_secret boolean,
  resource_id uuid, location text, given jsonb)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
AS $$
DECLARE
  id uuid;
  ending @extschema@.idempotency_ending;
BEGIN
  IF status IS NULL THEN
    PERFORM @extschema@.idempotency_require('status', NULL);
  END IF;
  id := CASE WHEN principal_id IS NOT NULL THEN @extschema@.idempotency_key_of_header(key) END;
  IF id IS NOT NULL
    AND NOT @extschema@.idempotency_succeeds(status, given)
    AND NOT @extschema@.idempotency_is_final_error(status, given, one_time_secret, false)
  THEN
    RETURN (false, '{}'::json, nullif(body, ''));
  END IF;
  ending := @extschema@.idempotency_end(principal_id, id,
    status, nullif(body, ''), NULL::bytea, given, one_time_secret, false, resource_id, location);
  RETURN (ending.stored, ending.headers, coalesce(ending.new_body, nullif(body, '')));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_text(
  uuid, text, integer, text, boolean, uuid, text, jsonb) IS
'Internal: ends a request for idempotency_end_request and idempotency_end_with_headers.';

CREATE FUNCTION @extschema@.idempotency_end_request(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL
)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN @extschema@.idempotency_end_text(
    principal_id, key, status, body, one_time_secret, resource_id, location, NULL::jsonb);
END
$$;

CREATE FUNCTION @extschema@.idempotency_end_with_headers(
  principal_id uuid,
  key text,
  status integer,
  body text DEFAULT NULL,
  one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL,
  location text DEFAULT NULL,
  headers json DEFAULT '{}'
)
RETURNS @extschema@.idempotency_end_result
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN @extschema@.idempotency_end_text(
    principal_id, key, status, body, one_time_secret, resource_id, location,
    @extschema@.idempotency_given_headers(headers::jsonb));
END
$$;
