-- The functions of pg_idempotency in PL/pgSQL, for servers on which nobody can install an extension. They have the same names, arguments and results,
-- and use the same table. `migrations/migrate portable` installs them, as the owner of the database. docs/operating.md lists the differences.
--
-- The table must be in the schema public. If yours is in another one, replace "public." in this file.

DO $$
BEGIN
  IF EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = 'public.idempotency_keys'::regclass) THEN
    RAISE feature_not_supported USING MESSAGE = 'the table idempotency_keys is partitioned', DETAIL = 'Only the extension maintains partitions.',
      HINT = 'Run migrations/migrate down with the folder migrations/partitioned first.';
  END IF;
END
$$;

-- Keys.

CREATE FUNCTION public.idempotency_require(argument text, value text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF value IS NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = argument || ' must not be null', DETAIL = format('The function needs a value for the argument "%s".', argument),
      HINT = format('Pass a value, for example by name: %s => ...', argument);
  END IF;
END
$$;

-- PL/pgSQL cannot have an argument and a result of the same name, but a row can have such a column.
CREATE TYPE public.idempotency_begin_result AS (outcome text, response_status smallint, response_body jsonb, resource_id uuid, expires_at timestamptz);
CREATE TYPE public.idempotency_end_result AS (stored boolean, headers json, body text);

-- Claims a key. The primary key of the table is the lock: if another transaction is using the key, the INSERT waits until that one ends.
-- A row in progress has the status 0. Nobody can commit it, so a transaction that sees one has started that key itself.
CREATE FUNCTION public.idempotency_claim(principal uuid, id uuid, action text, sha256 bytea, ttl interval, at timestamptz, is_http boolean, correlation_id text)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql AS $$
DECLARE
  result public.idempotency_begin_result;
  called_at timestamptz;
  ends_at timestamptz;
  lock_timeout text := current_setting('lock_timeout');
  has_no_limit boolean := lock_timeout = '0';
  before timestamptz;
  stored record;
  error_message text;
  error_detail text;
  error_context text;
BEGIN
  IF principal IS NULL OR id IS NULL OR action IS NULL OR sha256 IS NULL THEN
    PERFORM public.idempotency_require('principal_id', principal::text), public.idempotency_require('key', id::text),
      public.idempotency_require('action', action), public.idempotency_require('request_sha256', sha256::text);
  ELSIF action = '' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'action must not be empty', HINT = 'Pass the name of the operation, such as ''orders.create''.';
  ELSIF length(sha256) <> 32 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'request_sha256 must have 32 bytes', DETAIL = format('It has %s.', length(sha256)),
      HINT = 'Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.';
  END IF;

  -- A row that is not visible yet belongs to a request that ran at the same time. It never counts as expired. So the clock is read after the row.
  SELECT k.created_at INTO before FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
  called_at := coalesce(at, clock_timestamp());
  ends_at := called_at + coalesce(ttl, nullif(current_setting('idempotency.key_ttl', true), '')::interval, '24 hours');
  IF NOT isfinite(called_at) THEN
    RAISE invalid_parameter_value USING MESSAGE = '"at" must be finite', HINT = 'Leave it out to use the server''s clock.';
  ELSIF ends_at <= called_at THEN
    RAISE invalid_parameter_value USING MESSAGE = 'ttl must be positive', HINT = 'Pass an interval such as ''24 hours'', or leave it out to use idempotency.key_ttl.';
  END IF;

  LOCK TABLE public.idempotency_keys IN ROW EXCLUSIVE MODE; -- so that the INSERT waits for keys only
  IF to_regprocedure('public.idempotency_check_completed()') IS NULL THEN
    RAISE serialization_failure USING MESSAGE = 'the functions of pg_idempotency were replaced at the same moment', HINT = 'Run the transaction again.';
  END IF;

  FOR tries IN 1..1000 LOOP
    BEGIN
      IF has_no_limit THEN -- an assignment takes less time than PERFORM, and leaves FOUND as it is
        lock_timeout := set_config('lock_timeout', coalesce(nullif(current_setting('idempotency.wait_timeout', true), ''), '10s'), true);
      END IF;
      INSERT INTO public.idempotency_keys (principal_id, key, action, request_sha256, response_status, created_at, expires_at)
      VALUES (principal, id, action, sha256, 0, called_at, ends_at) ON CONFLICT (principal_id, key) DO NOTHING;
      IF has_no_limit THEN
        lock_timeout := set_config('lock_timeout', '0', true);
      END IF;
    EXCEPTION WHEN lock_not_available OR foreign_key_violation THEN
      GET STACKED DIAGNOSTICS error_message = MESSAGE_TEXT, error_detail = PG_EXCEPTION_DETAIL, error_context = PG_EXCEPTION_CONTEXT;
      IF SQLSTATE = '55P03' AND error_context LIKE '%FOR KEY SHARE%' THEN
        RAISE; -- it waited for the row of the principal
      ELSIF SQLSTATE = '55P03' THEN
        RAISE SQLSTATE 'IK001' USING MESSAGE = 'the first request with this key is still running',
          DETAIL = CASE WHEN is_http THEN row_to_json(public.idempotency_problem('request_in_progress', correlation_id))::text
            ELSE 'Another transaction is using the key, and the wait for it reached lock_timeout.' END,
          HINT = CASE WHEN is_http THEN 'Roll back, and send the response in the detail.' ELSE 'Roll back, and retry later with the same key.' END;
      END IF;
      RAISE foreign_key_violation USING MESSAGE = CASE WHEN is_http THEN 'the principal does not exist' ELSE error_message END,
        DETAIL = CASE WHEN is_http THEN row_to_json(public.idempotency_problem('unknown_principal', correlation_id))::text ELSE error_detail END,
        HINT = CASE WHEN is_http THEN 'Roll back, and send the response in the detail.' ELSE 'Insert the principal first, or pass the id of an existing one.' END;
    END;
    IF FOUND THEN
      result := ('started', NULL, NULL, NULL, ends_at);
      RETURN result;
    END IF;

    SELECT k.*, k.state <> 'completed' AND k.response_status IS NOT DISTINCT FROM 0 AS is_ours INTO stored
    FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id;
    IF NOT FOUND THEN
      CONTINUE; -- it was deleted in between
    ELSIF stored.expires_at <= called_at AND stored.created_at = before AND NOT stored.is_ours THEN
      DELETE FROM public.idempotency_keys AS k WHERE k.principal_id = principal AND k.key = id AND k.expires_at <= called_at;
      CONTINUE;
    END IF;
    result.outcome := CASE WHEN stored.state <> 'completed' THEN 'in_progress' WHEN stored.request_sha256 <> sha256 THEN 'reuse' ELSE 'replay' END;
    IF result.outcome = 'replay' THEN
      result := ('replay', stored.response_status, stored.response_body, stored.resource_id, stored.expires_at);
    END IF;
    RETURN result;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING MESSAGE = 'table idempotency_keys does not keep the key', DETAIL = 'Its row was neither inserted nor found, 1000 times.',
    HINT = 'Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.';
END
$$;

CREATE FUNCTION public.idempotency_begin(principal_id uuid, key uuid, action text, request_sha256 bytea, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN public.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, NULL);
END
$$;

CREATE FUNCTION public.idempotency_complete(principal_id uuid, key uuid, response_status integer, response_body jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
BEGIN
  IF $3 IS NULL THEN
    PERFORM public.idempotency_require('response_status', NULL);
  ELSIF $3 NOT BETWEEN 200 AND 299 AND $3 NOT IN (400, 403, 404, 409, 410, 412, 413, 415, 422) THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = format('status %s is not final', $3), DETAIL = 'Final are 200 to 299, 400, 403, 404, 409, 410, 412, 413, 415 and 422.',
      HINT = 'ROLLBACK, so that a retry runs the operation again.';
  END IF;
  -- A request may outlive its ttl. The life of its key then starts now, so that a retry still finds the response.
  UPDATE public.idempotency_keys AS k
  SET state = 'completed', response_status = $3, response_body = $4, resource_id = $5,
    expires_at = CASE WHEN k.expires_at <= clock_timestamp() THEN clock_timestamp() + (k.expires_at - k.created_at) ELSE k.expires_at END
  WHERE k.principal_id = $1 AND k.key = $2 AND k.state = 'in_progress' AND k.response_status = 0;
  IF NOT FOUND THEN
    RAISE SQLSTATE 'IK003' USING MESSAGE = 'this transaction has no such key in progress',
      DETAIL = 'Only the transaction that started a key can complete it, and only once.',
      HINT = 'Call idempotency_begin first, and complete the key if the outcome is started.';
  END IF;
  RETURN $4;
END
$$;

CREATE FUNCTION public.idempotency_save_final(principal_id uuid, key uuid, action text, request_sha256 bytea, response_status integer, response_body jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL, ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL)
RETURNS public.idempotency_begin_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  result public.idempotency_begin_result;
BEGIN
  IF response_status BETWEEN 200 AND 299 THEN
    RAISE SQLSTATE 'IK004' USING MESSAGE = 'idempotency_save_final stores errors only', DETAIL = 'A success has to commit together with its effect.',
      HINT = 'Call idempotency_complete for it.';
  END IF;
  result := public.idempotency_claim(principal_id, key, action, request_sha256, ttl, at, false, NULL);
  IF result.outcome = 'started' THEN
    PERFORM public.idempotency_complete(principal_id, key, response_status, response_body, resource_id);
    result := ('replay', response_status, response_body, resource_id, result.expires_at);
  END IF;
  RETURN result;
END
$$;

-- The check before COMMIT. It runs with the rights of the owner, from whom no policy hides a row.
CREATE FUNCTION public.idempotency_check_completed() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM FROM public.idempotency_keys AS k WHERE k.principal_id = NEW.principal_id AND k.key = NEW.key AND k.state = 'in_progress';
  IF FOUND THEN
    RAISE SQLSTATE 'IK002' USING MESSAGE = 'an idempotency key is still in progress', DETAIL = 'This transaction started a key and did not complete it.',
      HINT = 'Call idempotency_complete or idempotency_end_request before COMMIT, or ROLLBACK.';
  END IF;
  RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER idempotency_check_completed AFTER INSERT OR UPDATE ON public.idempotency_keys DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW WHEN (NEW.response_status = 0) EXECUTE FUNCTION public.idempotency_check_completed();

-- A UUIDv8 with bits of the SHA-256 of the parts, each with its length.
CREATE FUNCTION public.idempotency_key(VARIADIC parts text[]) RETURNS uuid LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  hash bytea;
BEGIN
  IF array_position(parts, NULL) IS NOT NULL THEN
    RAISE null_value_not_allowed USING MESSAGE = 'parts must have values, and none of them null', HINT = 'Use coalesce for a value that may be null.';
  END IF;
  SELECT pg_catalog.sha256(string_agg(convert_to(length(convert_to(part, 'UTF8')) || ':' || part, 'UTF8'), '' ORDER BY number)) INTO hash
  FROM unnest(parts) WITH ORDINALITY AS p (part, number);
  hash := set_byte(set_byte(hash, 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128);
  RETURN encode(substr(hash, 1, 16), 'hex')::uuid;
END
$$;

-- HTTP requests.

-- The value of a header Idempotency-Key, bare or as a quoted string. NULL if it does not have the format of idempotency.key_format.
CREATE FUNCTION public.idempotency_key_of_header(value text) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
  format text := coalesce(nullif(current_setting('idempotency.key_format', true), ''), 'uuidv7');
  bare text := btrim(value, E' \t');
BEGIN
  IF bare LIKE '"%' THEN
    bare := regexp_replace(substring(bare FROM '^"((?:[^"\\]|\\.)*)"$'), '\\(.)', '\1', 'g');
  ELSIF strpos(bare, '"') + strpos(bare, ',') > 0 THEN
    RETURN NULL;
  END IF;
  -- One regular expression for all of it would take longer.
  IF bare LIKE '________-____-____-____-____________' AND length(replace(bare, '-', '')) = 32 AND bare ~ '^[-0-9a-fA-F]*$'
    AND bare <> '00000000-0000-0000-0000-000000000000' AND (format <> 'uuidv7' OR substr(bare, 15, 1) = '7' AND strpos('89abAB', substr(bare, 20, 1)) > 0) THEN
    RETURN bare::uuid;
  ELSIF format = 'text' AND bare ~ '^[\u0021-\u007E]{1,255}$' THEN
    RETURN public.idempotency_key(bare);
  END IF;
  RETURN NULL;
END
$$;

-- An error of ours (RFC 9457).
CREATE FUNCTION public.idempotency_problem(code text, correlation_id text, is_empty boolean DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  format text := coalesce(nullif(current_setting('idempotency.key_format', true), ''), 'uuidv7');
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
        CASE format WHEN 'uuidv7' THEN 'one UUID of version 7' WHEN 'uuid' THEN 'one UUID' ELSE '1 to 255 visible characters' END);
      errors := json_build_array(row_to_json(e)) FROM (SELECT '#header/Idempotency-Key' AS pointer, CASE WHEN is_empty THEN 'required' ELSE 'invalid_format' END AS code, detail) AS e;
      hint := CASE WHEN NOT is_empty AND format <> 'text' THEN 'The server accepts other keys if you change its setting idempotency.key_format.' END;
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
      status := 422;
      title := 'Unprocessable Content';
      detail := 'This Idempotency-Key belongs to another request. Use a new key for a new request.';
  END CASE;
  headers := json_strip_nulls(row_to_json(h)) FROM (SELECT 'application/problem+json' AS "Content-Type",
    CASE code WHEN 'request_in_progress' THEN '1' END AS "Retry-After",
    CASE code WHEN 'conflict' THEN 'true' END AS "Idempotent-Replay", CASE code WHEN 'conflict' THEN 'no-store' END AS "Cache-Control") AS h;
  body := json_strip_nulls(row_to_json(p)) FROM (SELECT 'about:blank' AS type, title, status, detail, code, errors, reason, hint,
    nullif(correlation_id, '') AS correlation_id) AS p;
END
$$;

-- The headers that the first response and its replays have in common. PostgreSQL would plan a function in SQL again in each request.
CREATE FUNCTION public.idempotency_headers(status integer, body jsonb, resource_id uuid, location text, is_replay boolean) RETURNS json
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN json_strip_nulls(json_build_object(
    'Content-Type', CASE WHEN body IS NOT NULL THEN CASE WHEN status < 300 THEN 'application/json' ELSE 'application/problem+json' END END,
    'ETag', CASE WHEN status < 300 AND jsonb_typeof(body -> 'version') = 'number' AND body ->> 'version' ~ '^-?\d+$' THEN format('"%s"', body ->> 'version') END,
    'Location', CASE WHEN status = 201 THEN replace(nullif(location, ''), '{resource_id}', resource_id::text) END,
    'Cache-Control', 'no-store',
    'Idempotent-Replay', CASE WHEN is_replay THEN 'true' END));
END
$$;

CREATE FUNCTION public.idempotency_begin_request(principal_id uuid, key text, action text, request_sha256 bytea, location text DEFAULT NULL, correlation_id text DEFAULT NULL,
  ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL, OUT status integer, OUT headers json, OUT body text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  id uuid := public.idempotency_key_of_header(key);
  claim record;
BEGIN
  IF principal_id IS NULL OR key IS NULL THEN
    RETURN; -- the header has no effect
  ELSIF id IS NULL THEN
    SELECT * INTO status, headers, body FROM public.idempotency_problem('validation_failed', correlation_id, key = '');
    RETURN;
  END IF;
  claim := public.idempotency_claim(principal_id, id, action, request_sha256, ttl, at, true, correlation_id);
  IF claim.outcome = 'replay' AND NOT (claim.response_status < 300 AND claim.response_body IS NOT DISTINCT FROM '{"one_time_secret": true}') THEN
    status := claim.response_status;
    headers := public.idempotency_headers(status, claim.response_body, claim.resource_id, location, true);
    body := claim.response_body;
  ELSIF claim.outcome <> 'started' THEN
    SELECT * INTO status, headers, body FROM public.idempotency_problem(
      CASE claim.outcome WHEN 'replay' THEN 'conflict' WHEN 'reuse' THEN 'idempotency_key_reuse' ELSE 'request_in_progress' END, correlation_id);
  ELSIF current_setting('client_connection_check_interval') = '0' AND current_setting('dynamic_shared_memory_type') <> 'windows' THEN
    -- If the application is killed, the key is free again within a second. PostgreSQL on Windows refuses this parameter.
    PERFORM set_config('client_connection_check_interval', '1s', true);
  END IF;
END
$$;

CREATE FUNCTION public.idempotency_end_request(principal_id uuid, key text, status integer, body text DEFAULT NULL, one_time_secret boolean DEFAULT false,
  resource_id uuid DEFAULT NULL, location text DEFAULT NULL)
RETURNS public.idempotency_end_result LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
  result public.idempotency_end_result := (false, '{}', nullif(body, ''));
  id uuid := public.idempotency_key_of_header(key);
  is_keyed boolean := principal_id IS NOT NULL AND id IS NOT NULL;
  is_success boolean := status BETWEEN 200 AND 299;
  is_secret boolean := one_time_secret AND is_success;
  document jsonb;
BEGIN
  IF status IS NULL THEN
    PERFORM public.idempotency_require('status', NULL);
  ELSIF is_keyed AND NOT is_success AND status NOT IN (400, 403, 404, 409, 410, 412, 413, 415, 422) THEN
    RETURN result;
  END IF;
  BEGIN
    document := result.body;
  EXCEPTION WHEN data_exception THEN
    IF is_keyed THEN
      RAISE EXCEPTION USING ERRCODE = SQLSTATE, MESSAGE = 'the response body cannot be stored as JSON', DETAIL = SQLERRM || '.',
        HINT = 'Return JSON from the operation, or no body.';
    END IF;
  END;
  resource_id := coalesce(resource_id, CASE WHEN document ->> 'id' ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN document ->> 'id' END::uuid);
  result.headers := public.idempotency_headers(status, document, resource_id, location, false);
  -- An operation may pass on the problem of another service, whose request is still running. This one has no final response yet either.
  result.stored := is_success OR is_keyed AND NOT (status = 409 AND document ->> 'code' IS NOT DISTINCT FROM 'request_in_progress');
  IF is_keyed AND result.stored THEN
    document := public.idempotency_complete(principal_id, id, status, CASE WHEN is_secret THEN '{"one_time_secret": true}' ELSE document END, resource_id);
    result.body := CASE WHEN is_secret THEN result.body ELSE document::text END;
  END IF;
  RETURN result;
END
$$;

-- The fingerprint: canonical JSON (RFC 8785).

-- The shortest digits of the double that is nearest to a number, laid out as in ECMAScript.
CREATE FUNCTION public.idempotency_canonical_number(number text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  value double precision;
  sign text := CASE WHEN number LIKE '-%' THEN '-' ELSE '' END;
  parts text[];
  digits text;
  point integer; -- the value is 0.DIGITS times ten to the power of point
  shorter text;
BEGIN
  IF number ~ '^(0|-?[1-9]\d{0,14})$' THEN
    RETURN number;
  END IF;
  BEGIN
    value := ltrim(number, '-');
  EXCEPTION WHEN numeric_value_out_of_range THEN
    IF number ~ '[eE]-' OR number ~ '^-?0\.0[^eE]*$' THEN
      RETURN '0';
    END IF;
    RAISE;
  END;
  IF value = 0 THEN
    RETURN '0';
  END IF;
  parts := regexp_match(value::text, '^(\d+)\.?(\d*)e?(.*)$');
  digits := ltrim(parts[1] || parts[2], '0');
  point := length(digits) - length(parts[2]) + coalesce(nullif(parts[3], ''), '0')::integer;
  digits := rtrim(digits, '0');
  -- The server's digits are one too many if the shortest ones lie half way between two doubles.
  shorter := round(('0.' || digits)::numeric, greatest(length(digits) - 1, 1));
  IF length(digits) > 15 AND point < 300 AND (shorter || 'e' || point)::double precision = value THEN
    point := point + left(shorter, 1)::integer;
    digits := trim('0' FROM replace(shorter, '.', ''));
  END IF;
  RETURN sign || CASE
    WHEN point BETWEEN 1 AND 21 THEN rpad(left(digits, point), point, '0') || coalesce('.' || nullif(substr(digits, point + 1), ''), '')
    WHEN point BETWEEN -5 AND 0 THEN '0.' || repeat('0', -point) || digits
    ELSE left(digits, 1) || coalesce('.' || nullif(substr(digits, 2), ''), '') || 'e' || CASE WHEN point > 0 THEN '+' ELSE '' END || point - 1
  END;
END
$$;

-- U+0000 cannot be in a text: idempotency_canonical_json has put U+0001 U+0001 in its place, and U+0001 U+0002 in place of U+0001.
CREATE FUNCTION public.idempotency_canonical_string(value text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE WHEN strpos(value, E'\u0001') = 0 THEN to_json(value)::text ELSE (
    SELECT '"' || string_agg(substr(part, 2, length(part) - 2), '\u0000' ORDER BY number) || '"'
    FROM (SELECT to_json(replace(part, E'\u0001\u0002', E'\u0001'))::text AS part, number
          FROM string_to_table(value, E'\u0001\u0001') WITH ORDINALITY AS parts (part, number)) AS escaped) END
$$;

CREATE FUNCTION public.idempotency_canonical_value(value json, depth integer DEFAULT 1) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  canonical text;
  has_duplicate boolean;
BEGIN
  IF depth > 500 THEN -- the server's stack has room for about 650
    RAISE statement_too_complex USING MESSAGE = 'nesting too deep';
  END IF;
  CASE json_typeof(value)
    WHEN 'object' THEN
      -- Members are ordered by their UTF-16 code units: characters from U+E000 to U+FFFF come last.
      SELECT '{' || coalesce(string_agg(public.idempotency_canonical_string(name) || ':' || public.idempotency_canonical_value(member, depth + 1), ',' ORDER BY
        CASE WHEN name !~ '[\uE000-\U0010FFFF]' THEN name ELSE (
          SELECT string_agg(chr(CASE WHEN code < 57344 THEN code WHEN code < 65536 THEN code + 1048576 ELSE code - 8192 END), '' ORDER BY number)
          FROM (SELECT ascii(c) AS code, number FROM regexp_split_to_table(name, '') WITH ORDINALITY AS characters (c, number)) AS codes)
        END COLLATE "C"), '') || '}', count(*) > count(DISTINCT name)
      INTO canonical, has_duplicate FROM json_each(value) AS members (name, member);
      IF has_duplicate THEN
        RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
      END IF;
    WHEN 'array' THEN
      SELECT '[' || coalesce(string_agg(public.idempotency_canonical_value(item, depth + 1), ',' ORDER BY number), '') || ']'
      INTO canonical FROM json_array_elements(value) WITH ORDINALITY AS items (item, number);
    WHEN 'string' THEN canonical := public.idempotency_canonical_string(value #>> '{}');
    WHEN 'number' THEN canonical := public.idempotency_canonical_number(btrim(value::text, E' \t\n\r'));
    ELSE canonical := btrim(value::text, E' \t\n\r');
  END CASE;
  RETURN canonical;
END
$$;

CREATE FUNCTION public.idempotency_canonical_json(document text) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp SET extra_float_digits = 1 AS $$
DECLARE
  value json;
BEGIN
  value := CASE WHEN strpos(document, '\u000') = 0 THEN document
    ELSE replace(replace(replace(document, '\\', '\u005c'), '\u0001', '\u0001\u0002'), '\u0000', '\u0001\u0001') END;
  RETURN public.idempotency_canonical_value(value);
END
$$;

CREATE FUNCTION public.idempotency_fingerprint(method text, path text, body bytea) RETURNS bytea LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM public.idempotency_require('method', method), public.idempotency_require('path', path);
  IF method = '' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'method must not be empty', HINT = 'Pass the method of the request, such as ''POST''.';
  ELSIF path !~ '^/[^?#]*$' THEN
    RAISE invalid_parameter_value USING MESSAGE = 'path must start with a slash and have no query',
      DETAIL = 'The fingerprint covers the path as the client sent it, up to the question mark.', HINT = 'Pass a path such as ''/api/v1/orders''.';
  END IF;
  BEGIN
    body := convert_to(public.idempotency_canonical_json(convert_from(body, 'UTF8')), 'UTF8');
  EXCEPTION WHEN data_exception OR statement_too_complex THEN
    NULL; -- it counts as it is
  END;
  RETURN sha256(convert_to(upper(method COLLATE "C") || E'\n' || path || E'\n', 'UTF8') || coalesce(body, ''));
END
$$;

CREATE FUNCTION public.idempotency_fingerprint(method text, path text, body text DEFAULT NULL) RETURNS bytea
LANGUAGE sql IMMUTABLE AS 'SELECT public.idempotency_fingerprint($1, $2, pg_catalog.convert_to($3, ''UTF8''))';

-- Maintenance.

-- Deletes one batch with the rights of the owner of the table. A retry may still wait for the request of a key that has just expired.
CREATE FUNCTION public.idempotency_delete_expired(batch_size integer) RETURNS integer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  wait_timeout text := coalesce(nullif(current_setting('idempotency.wait_timeout', true), ''), '10s');
  moment timestamptz := clock_timestamp() - CASE WHEN wait_timeout ~ '^\d+$' THEN wait_timeout || 'ms' ELSE wait_timeout END::interval;
  deleted integer;
BEGIN
  IF batch_size < 1 THEN
    RAISE invalid_parameter_value USING MESSAGE = 'batch_size must be positive', HINT = 'Leave it out to use idempotency.cleanup_batch_size.';
  ELSIF (SELECT relowner::regrole <> CURRENT_USER::regrole FROM pg_class WHERE oid = 'public.idempotency_keys'::regclass) THEN
    RAISE insufficient_privilege USING MESSAGE = 'the functions of pg_idempotency do not belong to the owner of the table idempotency_keys',
      HINT = 'Run migrations/migrate portable as the owner of the table.';
  END IF;
  DELETE FROM public.idempotency_keys WHERE ctid = ANY (ARRAY(SELECT ctid FROM public.idempotency_keys WHERE expires_at <= moment
    ORDER BY expires_at LIMIT coalesce(batch_size, nullif(current_setting('idempotency.cleanup_batch_size', true), '')::integer, 1000) FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS deleted = ROW_COUNT;
  RETURN deleted;
END
$$;

CREATE PROCEDURE public.idempotency_cleanup(batch_size integer DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
  deleted integer;
  total bigint := 0;
BEGIN
  LOOP
    deleted := public.idempotency_delete_expired(batch_size);
    COMMIT;
    EXIT WHEN deleted OPERATOR(pg_catalog.=) 0;
    total := total OPERATOR(pg_catalog.+) deleted;
  END LOOP;
  RAISE NOTICE 'expired idempotency keys deleted: %', total;
END
$$;

CREATE FUNCTION public.idempotency_stats(OUT keys bigint, OUT expired bigint, OUT earliest_expiry timestamptz, OUT table_bytes bigint, OUT index_bytes bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT greatest(reltuples, 0), count(k.expires_at), min(k.expires_at), pg_table_size(oid), pg_indexes_size(oid)
  FROM pg_class LEFT JOIN (SELECT expires_at FROM public.idempotency_keys WHERE expires_at <= now() ORDER BY expires_at LIMIT 10000) AS k ON true
  WHERE oid = 'public.idempotency_keys'::regclass GROUP BY oid, reltuples
$$;

CREATE VIEW public.idempotency_waiting WITH (security_invoker = true) AS
SELECT waiting.pid, activity.usename AS role, activity.application_name, activity.client_addr, waiting.waitstart AS waiting_since,
  pg_catalog.pg_blocking_pids(waiting.pid) AS blocked_by, activity.query
FROM pg_catalog.pg_locks AS waiting JOIN pg_catalog.pg_stat_activity AS activity ON activity.pid = waiting.pid
WHERE waiting.locktype = 'transactionid' AND NOT waiting.granted AND activity.datname = pg_catalog.current_database() AND activity.backend_xid IS NULL
AND EXISTS (SELECT FROM pg_catalog.pg_locks AS used WHERE used.pid = waiting.pid AND used.relation = 'public.idempotency_keys'::pg_catalog.regclass);

CREATE FUNCTION public.idempotency_schedule_cleanup() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  IF pg_catalog.to_regnamespace('cron') IS NULL THEN
    RAISE undefined_object USING MESSAGE = 'extension pg_cron is not installed in this database',
      DETAIL = 'The scheduled cleanup is a job of pg_cron. CALL idempotency_cleanup() works without it.', HINT = 'CREATE EXTENSION pg_cron;';
  END IF;
  RETURN cron.schedule('idempotency_cleanup', '*/5 * * * *', 'CALL public.idempotency_cleanup(NULL::integer)');
END
$$;

REVOKE ALL ON FUNCTION public.idempotency_begin, public.idempotency_complete, public.idempotency_save_final, public.idempotency_key, public.idempotency_begin_request,
  public.idempotency_end_request, public.idempotency_fingerprint(text, text, bytea), public.idempotency_fingerprint(text, text, text),
  public.idempotency_stats, public.idempotency_schedule_cleanup, public.idempotency_delete_expired FROM PUBLIC;
REVOKE ALL ON PROCEDURE public.idempotency_cleanup FROM PUBLIC;
