-- Builds the responses that PostgreSQL hands to the library, in PL/pgSQL: our problem documents,
-- and stored responses with their headers.

CREATE FUNCTION @extschema@.idempotency_problem(
  code text, correlation_id text, key text DEFAULT NULL, key_format text DEFAULT NULL)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer;
  headers json;
  body text;
  title text;
  detail text;
  errors json;
  reason text;
  hint text;
BEGIN
  IF @extschema@.idempotency_is_placeholder(key) THEN
    code := 'placeholder';
  END IF;
  CASE code
    WHEN 'validation_failed' THEN
      status := 400;
      title := 'Bad Request';
      key_format := coalesce(key_format, @extschema@.idempotency_setting('key_format'::text));
      detail := format('The header Idempotency-Key must be %s.',
        CASE key_format
          WHEN 'text' THEN '1 to 255 visible characters'
          WHEN 'uuid' THEN 'one UUID'
          ELSE 'one UUID of version 7'
        END);
      errors := json_build_array(row_to_json(e))
      FROM (
        SELECT
          '#header/Idempotency-Key' AS pointer,
          CASE key WHEN '' THEN 'required' ELSE 'invalid_format' END AS code,
          detail) AS e;
      IF @extschema@.idempotency_key_of_header(key, 'text') IS NOT NULL THEN
        hint := 'Make the key with a generator of ' || CASE key_format
          WHEN 'uuid' THEN 'UUIDs, such as randomUUID in JavaScript.'
          ELSE 'UUIDv7. Most generators make version 4 by default.'
        END;
      END IF;
    WHEN 'clock_ahead', 'placeholder' THEN
      status := 400;
      title := 'Bad Request';
      detail := CASE code
        WHEN 'placeholder' THEN format('The header Idempotency-Key is %s, so the client''s '
          'variable does not hold a key. Generate a key for each operation.', key)
        ELSE 'The time in the header Idempotency-Key is too far ahead. Correct your clock.'
      END;
      errors := json_build_array(row_to_json(e))
      FROM (SELECT '#header/Idempotency-Key' AS pointer, code, detail) AS e;
      code := 'validation_failed';
    WHEN 'idempotency_key_expired' THEN
      status := 410;
      title := 'Gone';
      detail := 'This Idempotency-Key is too old. '
        'Check whether its first request took effect before you send a new one.';
    WHEN 'unknown_principal' THEN
      status := 401;
      title := 'Unauthorized';
      detail := 'The principal of this request does not exist.';
    WHEN 'request_in_progress' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key is still running. '
        'Retry later with the same key.';
    WHEN 'outcome_unknown' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key has changed data, and did not finish. '
        'Check its result before you send a new key.';
    WHEN 'other_secret' THEN
      status := 409;
      title := 'Conflict';
      detail := 'This server cannot read the first request with this Idempotency-Key. '
        'Check its result before you send a new key.';
      reason := code;
      code := 'outcome_unknown';
    WHEN 'response_not_kept' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first request with this Idempotency-Key has finished, '
        'but its response could not be stored. Its status is in first_status.';
    WHEN 'conflict' THEN
      status := 409;
      title := 'Conflict';
      detail := 'The first response had a secret that is shown only once.';
      reason := 'one_time_secret';
      hint := 'create a new one';
    WHEN 'idempotency_key_reuse' THEN
      status := @extschema@.idempotency_setting('reuse_status'::text);
      title := CASE status WHEN 409 THEN 'Conflict' ELSE 'Unprocessable Content' END;
      detail := 'This Idempotency-Key belongs to another request. Use a new key for a new request.';
  END CASE;

  headers := json_strip_nulls(row_to_json(h))
  FROM (
    SELECT
      'application/problem+json' AS "Content-Type",
      CASE code WHEN 'request_in_progress' THEN '1' END AS "Retry-After",
      CASE code WHEN 'conflict' THEN 'true' END AS "Idempotent-Replay",
      CASE code WHEN 'conflict' THEN 'no-store' END AS "Cache-Control") AS h;
  body := json_strip_nulls(row_to_json(p))
  FROM (
    SELECT
      replace(@extschema@.idempotency_setting('error_url'::text), '{code}', code) AS type,
      title, status, detail, code, errors, reason, hint,
      nullif(correlation_id, '') AS correlation_id) AS p;
  RETURN (status, headers, body, NULL::bytea);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_problem(text, text, text, text) IS
'Internal: the response for an error of pg_idempotency (RFC 9457).';

-- This function uses PL/pgSQL, because with LANGUAGE sql PostgreSQL would plan it in each request.
CREATE FUNCTION @extschema@.idempotency_headers(
  status integer, body jsonb, resource_id uuid, location text, is_replay boolean)
RETURNS json
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF status / 100 = 2 AND NOT body ? 'version' AND location IS NULL THEN
    -- A shortcut for the usual response, with the same result as the expression below.
    RETURN CASE
      WHEN is_replay THEN json
        '{"Content-Type":"application/json","Cache-Control":"no-store","Idempotent-Replay":"true"}'
      ELSE '{"Content-Type":"application/json","Cache-Control":"no-store"}'
    END;
  END IF;
  RETURN json_strip_nulls(json_build_object(
    'Content-Type', CASE
      WHEN body IS NOT NULL THEN
        CASE WHEN status / 100 = 2 THEN 'application/json' ELSE 'application/problem+json' END
    END,
    'ETag', CASE
      WHEN status / 100 = 2
        AND jsonb_typeof(body -> 'version') = 'number'
        AND body ->> 'version' ~ '^-?[0-9]+$'
      THEN format('"%s"', body ->> 'version')
    END,
    'Location', CASE
      WHEN status = 201 THEN replace(nullif(location, ''), '{resource_id}', resource_id::text)
    END,
    'Cache-Control', 'no-store',
    'Idempotent-Replay', CASE WHEN is_replay THEN 'true' END));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_headers(integer, jsonb, uuid, text, boolean) IS
'Internal: the headers that the first response and its replays have in common.';

CREATE FUNCTION @extschema@.idempotency_restore(
  claim @extschema@.idempotency_claim_result, location text, is_replay boolean)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
DECLARE
  result @extschema@.idempotency_http_response;
  stored jsonb := claim.response_body;
BEGIN
  -- Somebody may have edited the row, so each of its values can be anything.
  result.status := abs(claim.response_status::integer);
  IF coalesce(result.status, 0) NOT BETWEEN 200 AND 599 THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the stored response has no valid status',
      DETAIL = 'Somebody has changed response_status in the row of this key.',
      HINT = 'Correct the row in idempotency_keys. If you delete it, the request runs again.';
  ELSIF claim.response_status < 0 THEN
    -- Headers such as Retry-After describe only the first request, so they are not replayed.
    SELECT coalesce(jsonb_object_agg(name, value), '{}')
      || CASE WHEN is_replay THEN jsonb '{"Idempotent-Replay": "true"}' ELSE '{}' END
    INTO result.headers
    FROM jsonb_each(
      CASE jsonb_typeof(stored -> 'headers') WHEN 'object' THEN stored -> 'headers' END
    ) AS h (name, value)
    WHERE jsonb_typeof(value) = 'string'
    AND name !~ '^(Retry-After$|Correlation-Id$|Ratelimit|X-Ratelimit)';
    IF jsonb_typeof(stored -> 'base64') = 'string' AND stored ->> 'base64' <> '' THEN
      result.binary_body := decode(stored ->> 'base64', 'base64');
    ELSIF jsonb_typeof(stored -> 'body') = 'string' THEN
      result.body := nullif(stored ->> 'body', '');
    END IF;
  ELSIF claim.response_status < 300 AND stored = '{"one_time_secret": true}' THEN
    RETURN NULL;
  ELSE
    result.headers := @extschema@.idempotency_headers(
      result.status, stored, claim.resource_id, location, is_replay);
    result.body := stored;
  END IF;
  RETURN result;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_restore(
  @extschema@.idempotency_claim_result, text, boolean) IS
'Internal: a stored response as a replay or as first sent, or null for a one-time secret.';

CREATE FUNCTION @extschema@.idempotency_first_response(
  claim @extschema@.idempotency_claim_result, location text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
DECLARE
  without_secret @extschema@.idempotency_http_response := (
    claim.response_status,
    @extschema@.idempotency_headers(
      claim.response_status::integer, NULL::jsonb, claim.resource_id, location, false),
    NULL,
    NULL);
BEGIN
  RETURN coalesce(@extschema@.idempotency_restore(claim, location, false), without_secret);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_first_response(
  @extschema@.idempotency_claim_result, text) IS
'Internal: a stored response as first sent, or only our headers for a one-time secret.';

CREATE FUNCTION @extschema@.idempotency_response(
  claim @extschema@.idempotency_claim_result, location text, correlation_id text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN coalesce(
    CASE claim.outcome
      WHEN 'replay' THEN @extschema@.idempotency_restore(claim, location, true)
    END,
    @extschema@.idempotency_problem(CASE claim.outcome
      WHEN 'replay' THEN 'conflict'
      WHEN 'reuse' THEN 'idempotency_key_reuse'
      WHEN 'other_secret' THEN 'other_secret'
      WHEN 'too_old' THEN 'idempotency_key_expired'
      WHEN 'too_new' THEN 'clock_ahead'
      WHEN 'unknown_principal' THEN 'unknown_principal'
      ELSE 'request_in_progress'
    END, correlation_id));
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_response(
  @extschema@.idempotency_claim_result, text, text) IS
'Internal: the response to a request whose key was not started.';

CREATE FUNCTION @extschema@.idempotency_unless_sealed(
  response @extschema@.idempotency_http_response, correlation_id text)
RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql
AS $$
BEGIN
  IF @extschema@.idempotency_has_marker(response.binary_body) THEN
    RETURN @extschema@.idempotency_problem('other_secret', correlation_id);
  END IF;
  RETURN response;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unless_sealed(
  @extschema@.idempotency_http_response, text) IS
'Internal: replaces a sealed response with a refusal, for a caller that cannot unseal it.';
