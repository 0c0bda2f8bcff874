-- Stores and replays the cookies that a route names in replay_cookies. The cookies are kept in the
-- member "cookies" of the stored response, and not among its headers, so only a library that passes
-- replay_cookies gets them.
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role.

CREATE FUNCTION @extschema@.idempotency_store_cookies(
  keys regclass, principal uuid, id uuid, headers json, response jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  of_key text := 'principal_id = $1 AND key = $2';
  status smallint;
  body jsonb;
BEGIN
  IF response #> '{cookies,0}' IS NULL OR response @> '{"secret": true}' THEN
    RETURN;
  END IF;
  -- The row is read and updated in two statements, because Citus refuses the JSON functions below
  -- within an UPDATE.
  EXECUTE format('SELECT response_status, response_body FROM %s WHERE %s', keys, of_key)
  INTO status, body
  USING principal, id;
  IF status > 0 THEN
    -- A positive status means that response_body is only the JSON body, which has no place for
    -- cookies. So convert the row to the form with a negative status, which has headers and body.
    body := jsonb_strip_nulls(jsonb_build_object('headers', headers, 'body', body::text));
  END IF;
  EXECUTE format('UPDATE %s SET response_status = $3, response_body = $4 WHERE %s', keys, of_key)
  USING principal, id, -abs(status), jsonb_build_object('cookies', response -> 'cookies') || body;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_store_cookies(regclass, uuid, uuid, json, jsonb) IS
'Internal: adds the named cookies to the response that idempotency_close has just stored.';

CREATE FUNCTION @extschema@.idempotency_with_cookies(
  headers json, response_status integer, response_body jsonb)
RETURNS json
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE
    WHEN response_status < 0 AND jsonb_typeof(response_body -> 'cookies') = 'array'
    THEN (headers::jsonb || jsonb_build_object('Set-Cookie', response_body -> 'cookies'))::json
    ELSE headers
  END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_with_cookies(json, integer, jsonb) IS
'Internal: the headers of a replay, with the cookies of its stored response.';
