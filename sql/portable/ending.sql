-- The end of an HTTP request in PL/pgSQL: whether the response of its handler is stored, and in
-- which form.

-- The headers of a handler, but for those of one connection, of one browser, or of this moment.
-- Several of one name mean the same as one (RFC 9110).
CREATE FUNCTION @extschema@.idempotency_given_headers(headers jsonb)
RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  -- Most responses have no other header, and the query below takes long.
  type text := coalesce(headers ->> 'content-type', headers ->> 'Content-Type');
  given jsonb := jsonb_strip_nulls(jsonb_build_object('Content-Type', type));
  wrong text;
BEGIN
  IF headers IN (given, jsonb_build_object('content-type', coalesce(type, ''))) THEN
    RETURN given;
  ELSIF headers IS NULL THEN
    PERFORM @extschema@.idempotency_require('headers', NULL);
  ELSIF jsonb_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'headers must be a JSON object',
      HINT = 'Pass the headers of the response, such as {"Content-Type": "text/html"}.';
  END IF;

  SELECT
    coalesce(
      jsonb_object_agg(name, value) FILTER (WHERE lower(name) <> ALL (
        '{connection,content-length,date,keep-alive,server,set-cookie,trailer,transfer-encoding,'
        'upgrade,x-powered-by}')),
      '{}'),
    min(name) FILTER (WHERE is_wrong)
  INTO given, wrong
  FROM (
    SELECT
      CASE lower(name) WHEN 'etag' THEN 'ETag' ELSE initcap(name) END AS name,
      string_agg(item #>> '{}', ', ' ORDER BY n, m) AS value,
      bool_or(jsonb_typeof(item) <> 'string') AS is_wrong
    FROM
      jsonb_each(headers) WITH ORDINALITY AS h (name, value, n),
      jsonb_array_elements(
        CASE jsonb_typeof(value) WHEN 'array' THEN value ELSE jsonb_build_array(value) END
      ) WITH ORDINALITY AS i (item, m)
    GROUP BY 1) AS h;
  IF wrong IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('the header %s must be a string', wrong),
      DETAIL = 'Each member of the argument headers is a string, or an array of strings.',
      HINT = 'Convert the value to text.';
  END IF;
  RETURN given;
END
$$;

-- Whether a command has written or locked rows since a key was started. It counts even if it was
-- rolled back.
CREATE FUNCTION @extschema@.idempotency_has_run_command(principal uuid, id uuid)
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
AS $$
DECLARE
  place tid := @extschema@.idempotency_place(principal, id);
  -- The server numbers the commands that write or lock rows. The first ones are the INSERT of the
  -- key, and the check of its principal.
  first_command bigint := (
    SELECT k.cmin::text FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place);
  -- Only checks that have surely run count. One too many would hide a write.
  checks bigint := (
    SELECT count(*)
    FROM pg_trigger
    JOIN pg_constraint AS c ON c.oid = tgconstraint
    JOIN pg_attribute ON attrelid = conrelid AND ARRAY[attnum] = conkey
    WHERE tgrelid = '@extschema@.idempotency_keys'::regclass
    AND tgfoid = '"RI_FKey_check_ins"'::regproc
    AND attname = 'principal_id'
    AND tgenabled = 'O'
    AND NOT tgdeferrable
    AND current_setting('session_replication_role') <> 'replica');
  this_command bigint;
BEGIN
  UPDATE @extschema@.idempotency_keys AS k
  SET response_status = 0
  WHERE k.ctid = place
  RETURNING k.cmin::text, k.ctid INTO this_command, place;
  PERFORM set_config('idempotency_claim.place', place::text, true);
  RETURN this_command <> first_command + checks + 1;
END
$$;

-- Completes the key of a page or a redirect, but only if the operation may have had an effect. Else
-- the next request with the key runs. Returns what idempotency_store does.
CREATE FUNCTION @extschema@.idempotency_store_page(
  principal uuid, id uuid, status integer, whole jsonb, resource_id uuid)
RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
  has_effect boolean := @extschema@.idempotency_has_run_command(principal, id);
  is_in_savepoint boolean :=
    @extschema@.idempotency_store(principal, id, -status, whole, resource_id);
BEGIN
  -- Most redirects follow a write, so they are not worth the closer look.
  IF has_effect AND status < 300 THEN
    has_effect := @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys');
  END IF;
  IF NOT has_effect THEN
    DELETE FROM @extschema@.idempotency_keys AS k
    WHERE k.principal_id = principal AND k.key = id;
  END IF;
  RETURN is_in_savepoint;
END
$$;

-- The planner puts these expressions in the place of each call. given has the headers of the
-- handler, or is NULL.
CREATE FUNCTION @extschema@.idempotency_is_page(given jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN (given ->> 'Content-Type' LIKE ANY ('{text/html%,application/xhtml%}')) IS TRUE;

CREATE FUNCTION @extschema@.idempotency_succeeds(status integer, given jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN status BETWEEN 200 AND 299 OR (status BETWEEN 301 AND 303 AND given ? 'Location') IS TRUE;

-- An error page leaves nothing behind, so the corrected form can use the key. Nor does an error
-- with a secret.
CREATE FUNCTION @extschema@.idempotency_is_final_error(
  status integer, given jsonb, is_secret boolean)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN status = ANY (@extschema@.idempotency_final_errors())
  AND NOT @extschema@.idempotency_is_page(given)
  AND is_secret IS NOT TRUE;

-- Whether a retry gets the same response from its JSON alone. ours are the headers that are made
-- from it.
CREATE FUNCTION @extschema@.idempotency_is_plain(body text, document jsonb, given jsonb, ours json)
RETURNS boolean
LANGUAGE plpgsql
AS $$
BEGIN
  IF (document IS NULL) <> (body IS NULL) OR document -> 'one_time_secret' IS NOT NULL THEN
    RETURN false; -- the second one could be taken for the mark of a spent secret
  ELSIF @extschema@.idempotency_setting('jsonb_limit') <> 'off' THEN
    IF octet_length(body) > pg_size_bytes(@extschema@.idempotency_setting('jsonb_limit')) THEN
      RETURN false;
    END IF;
  END IF;
  IF given IN (
      '{}',
      '{"Content-Type": "application/json"}',
      '{"Content-Type": "application/json; charset=utf-8"}')
    AND (given = '{}' OR ours::text LIKE '%"application/json"%')
  THEN
    RETURN true; -- the usual case, without a regular expression
  END IF;
  RETURN given - 'Content-Type' <@ ours::jsonb
    AND (NOT given ? 'Content-Type'
      OR regexp_replace(given ->> 'Content-Type', '[ ;]*charset=utf-8$', '', 'i')
        IS NOT DISTINCT FROM ours ->> 'Content-Type');
END
$$;

-- Completes the key with a final response, or gives it back. id is NULL for a request without a
-- key. given has the headers of the handler. Without them, the response is JSON. The body is text
-- or binary, and never empty.
CREATE FUNCTION @extschema@.idempotency_end(
  principal uuid, id uuid, status integer, body text, binary_body bytea, given jsonb,
  is_secret boolean, has_effect boolean, resource_id uuid, location text)
RETURNS @extschema@.idempotency_ending
LANGUAGE plpgsql
AS $$
DECLARE
  is_success boolean := @extschema@.idempotency_succeeds(status, given);
  document jsonb;
  headers json;
  is_plain boolean;
  whole jsonb;
BEGIN
  IF id IS NOT NULL
    AND coalesce(octet_length(body), length(binary_body), 0)
      > pg_size_bytes(@extschema@.idempotency_setting('response_limit'))
  THEN
    PERFORM @extschema@.idempotency_check_size(coalesce(octet_length(body), length(binary_body)));
  END IF;

  IF coalesce(nullif(given ->> 'Content-Type', '') LIKE '%json%', true) THEN
    BEGIN
      document := body::jsonb;
    EXCEPTION WHEN data_exception OR program_limit_exceeded OR statement_too_complex THEN
      IF id IS NOT NULL AND given IS NULL THEN
        RAISE EXCEPTION USING
          ERRCODE = SQLSTATE,
          MESSAGE = 'the response body cannot be stored as JSON',
          DETAIL = SQLERRM || '.',
          HINT = 'Return JSON from the operation, or no body.';
      END IF;
    END;
  END IF;
  resource_id := coalesce(
    resource_id,
    CASE WHEN @extschema@.idempotency_is_uuid(document ->> 'id') THEN document ->> 'id' END::uuid);
  headers := @extschema@.idempotency_headers(status, document, resource_id, location, false);
  -- Plain JSON is stored as such, so that people can query it.
  is_plain := given IS NULL
    OR binary_body IS NULL AND @extschema@.idempotency_is_plain(body, document, given, headers);
  IF NOT is_plain THEN
    headers := headers::jsonb || given;
  END IF;

  -- An operation may pass on the problem of another service, whose request is still running. This
  -- one has no final response yet either.
  IF id IS NULL OR status = 409 AND document ->> 'code' = 'request_in_progress' THEN
    RETURN (is_success, headers, NULL, NULL)::@extschema@.idempotency_ending;
  ELSIF is_secret THEN -- always with a status of 2xx, by which it is found
    RETURN (true, headers, NULL::text,
      @extschema@.idempotency_store(principal, id, CASE WHEN status < 300 THEN status ELSE 200 END,
        '{"one_time_secret": true}', resource_id));
  ELSIF is_plain THEN
    RETURN (true, headers, document::text,
      @extschema@.idempotency_store(principal, id, status, document, resource_id));
  END IF;

  whole := jsonb_strip_nulls(
    jsonb_build_object('headers', headers, 'body', body, 'base64', encode(binary_body, 'base64')));
  IF NOT has_effect AND (status / 100 = 3 OR @extschema@.idempotency_is_page(given)) THEN
    RETURN (true, headers, NULL::text,
      @extschema@.idempotency_store_page(principal, id, status, whole, resource_id));
  END IF;
  RETURN (true, headers, NULL::text,
    @extschema@.idempotency_store(principal, id, -status, whole, resource_id));
END
$$;

GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_given_headers,
  @extschema@.idempotency_has_run_command,
  @extschema@.idempotency_store_page,
  @extschema@.idempotency_is_page,
  @extschema@.idempotency_succeeds,
  @extschema@.idempotency_is_final_error,
  @extschema@.idempotency_is_plain,
  @extschema@.idempotency_end
TO PUBLIC;
