-- HTTP requests in PL/pgSQL: the header Idempotency-Key, and responses with their headers. It belongs to portable.sql, and `migrations/migrate portable`
-- installs both.

-- The value of a header Idempotency-Key, bare or as a quoted string (RFC 9651), whose parameters are ignored. NULL if it does not have the format.
CREATE FUNCTION @extschema@.idempotency_key_of_header(value text, format text DEFAULT @extschema@.idempotency_setting('key_format')) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
  bare text := btrim(value, E' \t');
  is_quoted boolean := bare LIKE '"%';
BEGIN
  IF is_quoted THEN
    bare := substring(bare FROM '^"((?:[ !#-\[\]-~]|\\["\\])*)"(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:-?\d{1,12}\.\d{1,3}|-?\d{1,15}|"(?:[ !#-\[\]-~]|\\["\\])*"|[A-Za-z*][-!#$%&''*+.^_`|~0-9A-Za-z:/]*'
      '|:[A-Za-z0-9+/=]*:|\?[01]|@-?\d{1,15}|%"(?:[ !#$&-~]|%[0-9a-f]{2})*"))?)*$');
    bare := regexp_replace(bare, '\\(.)', '\1', 'g');
  ELSIF bare !~ '^[!#-+.-~-]*$' THEN -- a comma separates two keys
    RETURN NULL;
  END IF;
  -- One regular expression for all of it would take longer.
  IF bare LIKE '________-____-____-____-____________' AND length(replace(bare, '-', '')) = 32 AND bare ~ '^[-0-9a-fA-F]*$'
    AND bare <> '00000000-0000-0000-0000-000000000000' AND (format <> 'uuidv7' OR substr(bare, 15, 1) = '7' AND strpos('89abAB', substr(bare, 20, 1)) > 0) THEN
    RETURN bare::uuid;
  ELSIF length(bare) BETWEEN 1 AND 255 AND (format = 'text' OR is_quoted AND bare ~ '^\d{1,20}$') THEN -- some browsers send such a number with each form
    RETURN @extschema@.idempotency_key(bare);
  END IF;
  RETURN NULL;
END
$$;

-- An error of ours (RFC 9457).
CREATE FUNCTION @extschema@.idempotency_problem(code text, correlation_id text, key text DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  title text;
  detail text;
  errors json;
  reason text;
  hint text;
BEGIN
  CASE code
    WHEN 'validation_failed' THEN
      status := 400;
      title := 'Bad Request';
      detail := format('The header Idempotency-Key must be %s.',
        CASE @extschema@.idempotency_setting('key_format') WHEN 'uuidv7' THEN 'one UUID of version 7' WHEN 'uuid' THEN 'one UUID' ELSE '1 to 255 visible characters' END);
      errors := json_build_array(row_to_json(e)) FROM (SELECT '#header/Idempotency-Key' AS pointer, CASE key WHEN '' THEN 'required' ELSE 'invalid_format' END AS code, detail) AS e;
      IF @extschema@.idempotency_key_of_header(key, 'text') IS NOT NULL THEN
        hint := 'To accept such keys, run: SELECT idempotency_configure(''key_format'', ''text''); Then let the service reconnect.';
      END IF;
    WHEN 'unknown_principal' THEN
      status := 401;
      title := 'Unauthorized';
      detail := 'The principal of this request does not exist.';
    WHEN 'request_in_progress' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key is still running. Retry later with the same key.';
    WHEN 'conflict' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first response had a secret that is shown only once.';
      reason := 'one_time_secret';
      hint := 'create a new one';
    WHEN 'idempotency_key_reuse' THEN
      status := @extschema@.idempotency_setting('reuse_status');
      title := CASE status WHEN 409 THEN 'Conflict' ELSE 'Unprocessable Content' END;
      detail := 'This Idempotency-Key belongs to another request. Use a new key for a new request.';
  END CASE;
  headers := json_strip_nulls(row_to_json(h)) FROM (SELECT 'application/problem+json' AS "Content-Type",
    CASE code WHEN 'request_in_progress' THEN '1' END AS "Retry-After",
    CASE code WHEN 'conflict' THEN 'true' END AS "Idempotent-Replay", CASE code WHEN 'conflict' THEN 'no-store' END AS "Cache-Control") AS h;
  body := json_strip_nulls(row_to_json(p)) FROM (SELECT replace(@extschema@.idempotency_setting('error_url'), '{code}', code) AS type, title, status, detail, code,
    errors, reason, hint, nullif(correlation_id, '') AS correlation_id) AS p;
END
$$;

-- The headers that the first response and its replays have in common. PostgreSQL would plan a function in SQL again in each request.
CREATE FUNCTION @extschema@.idempotency_headers(status integer, body jsonb, resource_id uuid, location text, is_replay boolean) RETURNS json
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN json_strip_nulls(json_build_object(
    'Content-Type', CASE WHEN body IS NOT NULL THEN CASE WHEN status / 100 = 2 THEN 'application/json' ELSE 'application/problem+json' END END,
    'ETag', CASE WHEN status / 100 = 2 AND jsonb_typeof(body -> 'version') = 'number' AND body ->> 'version' ~ '^-?\d+$' THEN format('"%s"', body ->> 'version') END,
    'Location', CASE WHEN status = 201 THEN replace(nullif(location, ''), '{resource_id}', resource_id::text) END,
    'Cache-Control', 'no-store',
    'Idempotent-Replay', CASE WHEN is_replay THEN 'true' END));
END
$$;

-- The response to a request whose key is known. NULL if the operation has to run.
CREATE FUNCTION @extschema@.idempotency_response(claim @extschema@.idempotency_begin_result, location text, correlation_id text, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql AS $$
BEGIN
  -- Somebody may have edited the row, so each of its values can be anything.
  IF claim.outcome = 'replay' AND coalesce(abs(claim.response_status::integer), 0) NOT BETWEEN 200 AND 599 THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the stored response has no valid status',
      DETAIL = 'Somebody has changed response_status in the row of this key.',
      HINT = 'Correct the row in idempotency_keys. If you delete it, the request runs again.';
  ELSIF claim.outcome = 'replay' AND claim.response_status < 0 THEN
    status := -claim.response_status;
    -- Some headers describe the request that they came with. A retry gets its own.
    SELECT coalesce(jsonb_object_agg(name, value), '{}') || '{"Idempotent-Replay": "true"}' INTO headers
    FROM jsonb_each(CASE jsonb_typeof(claim.response_body -> 'headers') WHEN 'object' THEN claim.response_body -> 'headers' END) AS h (name, value)
    WHERE jsonb_typeof(value) = 'string' AND name !~ '^(Retry-After$|Correlation-Id$|Ratelimit|X-Ratelimit)';
    body := CASE jsonb_typeof(claim.response_body -> 'body') WHEN 'string' THEN nullif(claim.response_body ->> 'body', '') END;
  ELSIF claim.outcome = 'replay' AND NOT (claim.response_status < 300 AND claim.response_body IS NOT DISTINCT FROM '{"one_time_secret": true}') THEN
    status := claim.response_status;
    headers := @extschema@.idempotency_headers(status, claim.response_body, claim.resource_id, location, true);
    body := claim.response_body;
  ELSIF claim.outcome <> 'started' THEN
    SELECT * INTO status, headers, body FROM @extschema@.idempotency_problem(
      CASE claim.outcome WHEN 'replay' THEN 'conflict' WHEN 'reuse' THEN 'idempotency_key_reuse' ELSE 'request_in_progress' END, correlation_id);
  END IF;
END
$$;

CREATE FUNCTION @extschema@.idempotency_begin_request(principal_id uuid, key text, action text, request_sha256 bytea, location text DEFAULT NULL, correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  claim @extschema@.idempotency_begin_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- the header has no effect
  ELSIF id IS NULL THEN
    SELECT * INTO status, headers, body FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key);
    RETURN;
  END IF;
  claim := @extschema@.idempotency_claim(principal_id, id, action, request_sha256, ttl, at, true, correlation_id);
  IF claim.outcome <> 'started' THEN
    SELECT * INTO status, headers, body FROM @extschema@.idempotency_response(claim, location, correlation_id);
  ELSIF current_setting('client_connection_check_interval') = '0' AND current_setting('dynamic_shared_memory_type') <> 'windows' THEN
    -- If the application is killed, the key is free again within a second. PostgreSQL on Windows refuses this parameter.
    PERFORM set_config('client_connection_check_interval', '1s', true);
  END IF;
END
$$;

-- A function with the privileges of its owner cannot see who calls it. The check of its argument can.
CREATE DOMAIN @extschema@.idempotency_id_from_reader AS uuid
CONSTRAINT caller_may_read_idempotency_keys CHECK (pg_catalog.has_any_column_privilege('@extschema@.idempotency_keys'::text, 'SELECT'));

-- Whether the foreign keys of the table accept a principal. The caller may have no privileges on the table of principals.
CREATE FUNCTION @extschema@.idempotency_has_principal(id @extschema@.idempotency_id_from_reader) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  query text;
  is_there boolean;
BEGIN
  FOR query IN
    SELECT format('SELECT EXISTS (SELECT FROM %s %s WHERE %I = $1)', CASE WHEN relkind <> 'p' THEN 'ONLY' END, confrelid::regclass, theirs.attname)
    FROM pg_constraint
    JOIN pg_class AS principals ON principals.oid = confrelid
    JOIN pg_attribute AS ours ON ours.attrelid = conrelid AND ARRAY[ours.attnum] = conkey
    JOIN pg_attribute AS theirs ON theirs.attrelid = confrelid AND theirs.attnum = confkey[1]
    WHERE conrelid = '@extschema@.idempotency_keys'::regclass AND contype = 'f' AND conparentid = 0 AND ours.attname = 'principal_id'
    -- If the owner cannot see all principals, the claim of the key decides.
    AND has_column_privilege(confrelid, theirs.attnum, 'SELECT') AND NOT row_security_active(confrelid)
  LOOP
    EXECUTE query INTO is_there USING id::uuid;
    IF NOT is_there THEN
      RETURN false;
    END IF;
  END LOOP;
  RETURN true;
END
$$;

CREATE FUNCTION @extschema@.idempotency_find_request(principal_id uuid, key text, request_sha256 bytea DEFAULT NULL, location text DEFAULT NULL, correlation_id text DEFAULT NULL,
  at timestamptz DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  id uuid := @extschema@.idempotency_key_of_header(key);
  stored record;
  claim @extschema@.idempotency_begin_result;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- the header has no effect
  ELSIF id IS NULL THEN
    SELECT * INTO status, headers, body FROM @extschema@.idempotency_problem('validation_failed', correlation_id, key);
    RETURN;
  ELSIF length(request_sha256) <> 32 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(request_sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  ELSIF NOT isfinite(at) THEN
    RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
  END IF;
  SELECT * INTO stored FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = id;
  IF NOT FOUND THEN
    IF NOT @extschema@.idempotency_has_principal(principal_id) THEN
      SELECT * INTO status, headers, body FROM @extschema@.idempotency_problem('unknown_principal', correlation_id);
    END IF;
  ELSIF stored.state = 'completed' AND stored.expires_at > coalesce(at, clock_timestamp()) THEN
    claim := (CASE WHEN stored.request_sha256 <> request_sha256 THEN 'reuse' ELSE 'replay' END, stored.response_status, stored.response_body, stored.resource_id, NULL);
    SELECT * INTO status, headers, body FROM @extschema@.idempotency_response(claim, location, correlation_id);
  END IF;
END
$$;

-- The headers of a handler, but for those of one connection, of one browser, or of this moment. Several of one name mean the same as one (RFC 9110).
CREATE FUNCTION @extschema@.idempotency_given_headers(headers json) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  given jsonb;
  wrong text;
BEGIN
  IF headers IS NULL THEN
    PERFORM @extschema@.idempotency_require('headers', NULL);
  ELSIF json_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object', HINT = 'Pass the headers of the response, such as {"Content-Type": "text/html"}.';
  END IF;
  SELECT coalesce(jsonb_object_agg(name, value) FILTER (WHERE lower(name) <> ALL
      ('{connection,content-length,date,keep-alive,server,set-cookie,trailer,transfer-encoding,upgrade,x-powered-by}')), '{}'), min(name) FILTER (WHERE is_wrong)
  INTO given, wrong FROM (
    SELECT CASE lower(name) WHEN 'etag' THEN 'ETag' ELSE initcap(name) END AS name, string_agg(item #>> '{}', ', ' ORDER BY n, m) AS value,
      bool_or(json_typeof(item) <> 'string') AS is_wrong
    FROM json_each(headers) WITH ORDINALITY AS h (name, value, n),
      json_array_elements(CASE json_typeof(value) WHEN 'array' THEN value ELSE json_build_array(value) END) WITH ORDINALITY AS i (item, m)
    GROUP BY 1) AS h;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING MESSAGE = format('the header %s must be a string', wrong),
      DETAIL = 'Each member of the argument headers is a string, or an array of strings.', HINT = 'Convert the value to text.';
  END IF;
  RETURN given;
END
$$;

-- Completes the key of a page or a redirect, but only if the operation may have had an effect. Else the next request with the key runs.
CREATE FUNCTION @extschema@.idempotency_store_page(principal_id uuid, key uuid, response_status integer, response_body jsonb, resource_id uuid) RETURNS void
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  -- The server numbers the commands that write or lock rows. The first ones are the INSERT of the key, and the check of its principal.
  first_command bigint := (SELECT k.cmin::text FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key);
  -- Only checks that have surely run count. One too many would hide a write.
  checks bigint := (SELECT count(*) FROM pg_trigger JOIN pg_constraint AS c ON c.oid = tgconstraint
    JOIN pg_attribute ON attrelid = conrelid AND ARRAY[attnum] = conkey
    WHERE tgrelid = '@extschema@.idempotency_keys'::regclass AND tgfoid = '"RI_FKey_check_ins"'::regproc AND attname = 'principal_id'
    AND tgenabled = 'O' AND NOT tgdeferrable AND current_setting('session_replication_role') <> 'replica');
  has_effect boolean;
BEGIN
  PERFORM @extschema@.idempotency_store(principal_id, key, response_status, response_body, resource_id);
  SELECT k.cmin::text::bigint <> first_command + checks + 1 INTO has_effect FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key;
  -- Most redirects follow a write, so they are not worth the closer look.
  IF has_effect AND abs(response_status) < 300 THEN
    has_effect := @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys');
  END IF;
  IF NOT has_effect THEN
    DELETE FROM @extschema@.idempotency_keys AS k WHERE k.principal_id = principal_id AND k.key = key;
  END IF;
END
$$;

-- given has the headers of the handler. Without them, the response is JSON.
CREATE FUNCTION @extschema@.idempotency_end(principal_id uuid, id uuid, status integer, body text, one_time_secret boolean, resource_id uuid, location text, given jsonb)
RETURNS @extschema@.idempotency_end_result LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  result @extschema@.idempotency_end_result := (false, '{}', nullif(body, ''));
  is_keyed boolean := principal_id IS NOT NULL AND id IS NOT NULL;
  type text := coalesce(given ->> 'Content-Type', '');
  is_page boolean := type ~ '^(text/html|application/xhtml)';
  is_redirect boolean := status BETWEEN 301 AND 303 AND coalesce(given ? 'Location', false);
  is_success boolean := status BETWEEN 200 AND 299 OR is_redirect;
  is_plain boolean := given IS NULL;
  document jsonb;
BEGIN
  IF status IS NULL THEN
    PERFORM @extschema@.idempotency_require('status', NULL);
  ELSIF is_keyed AND NOT is_success AND (is_page OR one_time_secret OR status NOT IN (400, 403, 404, 409, 410, 412, 413, 415, 422)) THEN
    RETURN result;
  ELSIF is_keyed THEN
    PERFORM @extschema@.idempotency_check_size(octet_length(body));
  END IF;
  IF type = '' OR type LIKE '%json%' THEN
    BEGIN
      document := result.body;
    EXCEPTION WHEN data_exception THEN
      IF is_keyed AND given IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = SQLSTATE, MESSAGE = 'the response body cannot be stored as JSON', DETAIL = SQLERRM || '.',
          HINT = 'Return JSON from the operation, or no body.';
      END IF;
    END;
  END IF;
  resource_id := coalesce(resource_id, CASE WHEN document ->> 'id' ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN document ->> 'id' END::uuid);
  result.headers := @extschema@.idempotency_headers(status, document, resource_id, location, false);
  -- Plain JSON is stored as such, so that people can query it. A retry gets the same response from it.
  IF given IS NOT NULL AND document ->> 'one_time_secret' IS NULL AND (document IS NULL) = (result.body IS NULL) THEN
    is_plain := given - 'Content-Type' <@ result.headers::jsonb AND (type = '' OR
      regexp_replace(type, '[ ;]*charset=utf-8$', '', 'i') IS NOT DISTINCT FROM result.headers ->> 'Content-Type');
  END IF;
  IF NOT is_plain THEN
    result.headers := result.headers::jsonb || given;
  END IF;
  -- An operation may pass on the problem of another service, whose request is still running. This one has no final response yet either.
  result.stored := is_success OR is_keyed AND NOT (status = 409 AND document ->> 'code' IS NOT DISTINCT FROM 'request_in_progress');
  IF NOT is_keyed OR NOT result.stored THEN
    RETURN result;
  ELSIF one_time_secret THEN
    PERFORM @extschema@.idempotency_store(principal_id, id, CASE WHEN is_redirect THEN 200 ELSE status END, '{"one_time_secret": true}', resource_id);
  ELSIF is_plain THEN
    PERFORM @extschema@.idempotency_store(principal_id, id, status, document, resource_id);
    result.body := document;
  ELSE
    document := jsonb_strip_nulls(jsonb_build_object('headers', result.headers, 'body', result.body));
    IF is_page OR is_redirect THEN
      PERFORM @extschema@.idempotency_store_page(principal_id, id, -status, document, resource_id);
    ELSE
      PERFORM @extschema@.idempotency_store(principal_id, id, -status, document, resource_id);
    END IF;
  END IF;
  RETURN result;
END
$$;

CREATE FUNCTION @extschema@.idempotency_end_request(principal_id uuid, key text, status integer, body text DEFAULT NULL, one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL, location text DEFAULT NULL)
RETURNS @extschema@.idempotency_end_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN @extschema@.idempotency_end(principal_id, @extschema@.idempotency_key_of_header(key), status, body, one_time_secret, resource_id, location, NULL);
END
$$;

CREATE FUNCTION @extschema@.idempotency_end_with_headers(principal_id uuid, key text, status integer, body text DEFAULT NULL, one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL, location text DEFAULT NULL, headers json DEFAULT '{}')
RETURNS @extschema@.idempotency_end_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN @extschema@.idempotency_end(principal_id, @extschema@.idempotency_key_of_header(key), status, body, one_time_secret, resource_id, location,
    @extschema@.idempotency_given_headers(headers));
END
$$;

GRANT EXECUTE ON FUNCTION @extschema@.idempotency_key_of_header, @extschema@.idempotency_problem, @extschema@.idempotency_headers, @extschema@.idempotency_response,
  @extschema@.idempotency_has_principal, @extschema@.idempotency_find_request, @extschema@.idempotency_given_headers,
  @extschema@.idempotency_store_page, @extschema@.idempotency_end, @extschema@.idempotency_end_with_headers TO PUBLIC;
REVOKE ALL ON FUNCTION @extschema@.idempotency_begin_request, @extschema@.idempotency_end_request FROM PUBLIC;
