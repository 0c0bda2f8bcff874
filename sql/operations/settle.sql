-- Settles a key whose outcome is unknown. Release says that its request did not happen, resolve
-- says that it did, and reopen takes a wrong resolve back. sql/operations/unknown_outcomes.sql
-- finds such keys.

CREATE FUNCTION @extschema@.idempotency_release(principal_id uuid, key uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  earlier_principal text := current_setting('app.principal', true);
  held record;
  deleted bigint;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  -- We do not lock the row, because that takes the privilege UPDATE. So we delete it only if it has
  -- not changed, and look again if a late close or a prolongation came in between.
  FOR tries IN 1..3 LOOP
    EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => false)', home)
    INTO held
    USING home, principal_id, key;
    EXECUTE format($query$
      DELETE FROM %s.idempotency_keys
      WHERE principal_id = $1 AND key = $2 AND state = 'in_progress' AND created_at = $3
      AND response_body IS NOT DISTINCT FROM $4 AND $5 = 'unknown'$query$, home)
    USING principal_id, key, held.created_at, held.times, held.state;
    GET DIAGNOSTICS deleted = ROW_COUNT;
    EXIT WHEN deleted > 0 OR held.state IS DISTINCT FROM 'unknown';
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN deleted > 0;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_release(uuid, uuid) IS
'Frees a key whose outcome is unknown. Its retry then runs the handler again, so undo the first '
'request''s writes beforehand. Returns false for any other key. '
'Example: SELECT idempotency_release(principal_id, stored_key) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

-- Converts an operator's response to the columns response_status and response_body, in the form in
-- which idempotency_close would store it.
CREATE FUNCTION @extschema@.idempotency_stored_form(
  status integer, body jsonb, headers jsonb, OUT response_status smallint, OUT response_body jsonb)
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  given jsonb := '{"Cache-Control": "no-store"}';
  name text;
  value jsonb;
BEGIN
  IF jsonb_typeof(headers) <> 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'headers must be a JSON object',
      DETAIL = format('It is of the type %s.', jsonb_typeof(headers)),
      HINT = 'Pass the headers of the response, such as {"Location": "/orders/7"}.';
  ELSIF body IS NOT NULL THEN
    given := given || jsonb_build_object('Content-Type',
      CASE WHEN status < 300 THEN 'application/json' ELSE 'application/problem+json' END);
  END IF;
  FOR name, value IN SELECT * FROM jsonb_each(headers) LOOP
    name := replace(initcap(name COLLATE "C"), 'Etag', 'ETag');
    IF name COLLATE "C" !~ '^[A-Za-z0-9_-]+$'
      OR name IN ('Set-Cookie', 'Content-Length', 'Transfer-Encoding', 'Connection')
      OR jsonb_typeof(value) <> 'string'
      OR value #>> '{}' COLLATE "C" !~ '^[ -~]*$'
    THEN
      RAISE invalid_parameter_value USING
        MESSAGE = format('the header "%s" cannot be replayed', name),
        DETAIL = 'A header needs a value of printable ASCII, and must not be a cookie or belong to '
          'one connection.',
        HINT = 'Correct the header, or leave it out.';
    END IF;
    given := given || jsonb_build_object(name, value);
  END LOOP;

  IF (status BETWEEN 200 AND 299
    OR status BETWEEN 301 AND 303 AND given ? 'Location'
    OR status BETWEEN 400 AND 499 AND status NOT IN (401, 428, 429)) IS NOT TRUE
  THEN
    RAISE SQLSTATE 'IK004' USING
      MESSAGE = format('status %s is not final', coalesce(status::text, 'null')),
      DETAIL = 'Final are 2xx, 301 to 303 with a Location, and 4xx except for 401, 428 and 429.',
      HINT = 'To let the retry run the handler again, call idempotency_release.';
  ELSIF status IN (204, 205) AND body IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = format('a response with the status %s has no body', status),
      DETAIL = 'HTTP does not allow one.',
      HINT = 'Leave the body out, or use the status 200.';
  END IF;

  IF coalesce(headers, '{}') = '{}' THEN
    response_status := status;
    response_body := body;
  ELSE
    response_status := -status;
    response_body := jsonb_strip_nulls(jsonb_build_object('headers', given, 'body',
      CASE WHEN given ->> 'Content-Type' LIKE '%json%' THEN body::text ELSE body #>> '{}' END));
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_stored_form(integer, jsonb, jsonb) IS
'Internal: checks the response that an operator has given to idempotency_resolve.';

CREATE FUNCTION @extschema@.idempotency_resolve(
  principal_id uuid, key uuid, status integer, body jsonb DEFAULT NULL, headers jsonb DEFAULT NULL,
  resource_id uuid DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  earlier_principal text := current_setting('app.principal', true);
  response record;
  held record;
  refusal text;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  EXECUTE format('SELECT * FROM %s.idempotency_stored_form($1, $2, $3)', home)
  INTO response
  USING status, body, headers;
  IF body ->> 'id' COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
    resource_id := coalesce(resource_id, (body ->> 'id')::uuid);
  END IF;

  -- Lock the key's row. idempotency_close, idempotency_release and another idempotency_resolve need
  -- the same lock, so whichever comes first decides what becomes of the key.
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal_id, key;
  refusal := CASE held.state
    WHEN 'unknown' THEN NULL
    WHEN 'settled' THEN 'The key has been settled already. idempotency_reopen_case takes that back.'
    WHEN 'in_steps' THEN 'Its request runs in steps, which a retry finishes.'
    WHEN 'finished' THEN 'Its request has finished.'
    WHEN 'running'
    THEN 'Its request may still be running, until idempotency.takeover_after has passed.'
    WHEN 'free' THEN 'Its request has committed nothing, so a retry runs it.'
    ELSE 'There is no such key. It may have expired, or been released.'
  END;
  IF refusal IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'the key has no unknown outcome',
      DETAIL = refusal,
      HINT = 'Pass principal_id and key as idempotency_lookup or idempotency_unknown_outcomes '
        'returns them.';
  END IF;

  -- The client gets at least a whole ttl to fetch the response.
  EXECUTE format($query$
    UPDATE %s.idempotency_keys
    SET state = 'completed', action = $3, response_status = $4, response_body = $5,
      resource_id = $6, expires_at = $7
    WHERE principal_id = $1 AND key = $2$query$, home)
  USING principal_id, key, '(settled) ' || held.action,
    response.response_status, response.response_body, resource_id,
    greatest(nullif(held.expires_at, 'infinity'), clock_timestamp() + make_interval(
      secs => extract(epoch FROM (held.times ->> 'expires_at')::timestamptz - held.created_at)));
  EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
  USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  PERFORM set_config('app.principal', earlier_principal, true);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_resolve(uuid, uuid, integer, jsonb, jsonb, uuid) IS
'Stores a response for a key whose outcome is unknown, so that its retries get that response. '
'Raises 55000 for any other key. For a body that is not JSON, pass a JSON string, and its '
'`Content-Type` in `headers`. Example: SELECT idempotency_resolve(principal_id, stored_key, 204) '
'FROM idempotency_lookup(''42'', ''cart-7'') WHERE outcome = ''unknown'';';

-- A retry after a release has the same key, and can become a new case. So the next functions also
-- take the created_at of the case that the operator has checked, and leave any other attempt alone.

CREATE FUNCTION @extschema@.idempotency_lock_case(principal uuid, id uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  earlier_principal text := current_setting('app.principal', true);
  held record;
BEGIN
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal, id;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN (held.state = 'unknown' AND held.created_at = created_at) IS TRUE;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_lock_case(uuid, uuid, timestamptz) IS
'Internal: locks a key, and says whether it is the open case that began at this time.';

CREATE FUNCTION @extschema@.idempotency_release_case(
  principal_id uuid, key uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  WHEN @extschema@.idempotency_lock_case(principal_id, key, created_at)
  THEN @extschema@.idempotency_release(principal_id, key)
  ELSE false
END;

COMMENT ON FUNCTION @extschema@.idempotency_release_case(uuid, uuid, timestamptz) IS
'Calls `idempotency_release` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/existing.md.';

CREATE FUNCTION @extschema@.idempotency_resolve_case(
  principal_id uuid, key uuid, created_at timestamptz, status integer, body jsonb DEFAULT NULL,
  headers jsonb DEFAULT NULL, resource_id uuid DEFAULT NULL)
RETURNS boolean
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  WHEN @extschema@.idempotency_lock_case(principal_id, key, created_at)
  THEN (
    SELECT true
    FROM @extschema@.idempotency_resolve(principal_id, key, status, body, headers, resource_id))
  ELSE false
END;

COMMENT ON FUNCTION @extschema@.idempotency_resolve_case(
  uuid, uuid, timestamptz, integer, jsonb, jsonb, uuid) IS
'Calls `idempotency_resolve` if the key is still the open case with this `created_at`, and returns '
'whether it did. So it is safe to repeat. Example: see docs/existing.md.';

CREATE FUNCTION @extschema@.idempotency_reopen_case(
  principal_id uuid, key uuid, created_at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  earlier_principal text := current_setting('app.principal', true);
  held record;
  is_settled boolean;
  ttl interval;
  case_ttl interval;
  keep_until timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
  INTO held
  USING home, principal_id, key;
  is_settled := (held.state = 'settled' AND held.created_at = created_at) IS TRUE;
  IF is_settled THEN
    EXECUTE format($query$
      SELECT %1$s.idempotency_setting('key_ttl'::text),
        nullif(%1$s.idempotency_setting('unknown_outcome_ttl'::text), 'never')$query$, home)
    INTO ttl, case_ttl;
    keep_until := greatest(held.expires_at, clock_timestamp() + coalesce(case_ttl, '1 day'));
    -- The response has overwritten the attempt's id and status, so the case gets a new id and a
    -- 500.
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET state = 'in_progress', action = $3, response_status = @STATUS_MARKED@, response_body = $4,
        resource_id = $5, expires_at = $6
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING principal_id, key, substr(held.action, length('(settled) ') + 1),
      jsonb_strip_nulls(jsonb_build_object('first_status', 500, 'keep_until', keep_until,
        'expires_at', created_at + ttl, 'case_expires', case_ttl > '0')),
      gen_random_uuid(), CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), principal_id, key;
  END IF;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN is_settled;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_reopen_case(uuid, uuid, timestamptz) IS
'Takes back a wrong resolve, so that you can settle the case again. Returns false for a key that '
'no operator has resolved. Example: see docs/existing.md.';
