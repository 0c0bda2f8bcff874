-- Finds a request by its user and key, as given in a support ticket, and says what has become of
-- it.
--
-- idempotency_lookup runs idempotency_read_request with the privileges of the table's owner. So
-- idempotency_read_request must not call other functions of pg_idempotency, which the schema's
-- owner could replace. It therefore derives principals and keys by itself, as idempotency_open does
-- with the key_format text. That works under every key_format, because the format decides only
-- which keys are accepted, and not which UUID a key gets.

CREATE FUNCTION @extschema@.idempotency_read_request(
  keys regclass, silent_since timestamptz, user_id text, header text, tenant text, guest boolean)
RETURNS TABLE (
  outcome text, action text, created_at timestamptz, status integer, resource_id uuid,
  principal_id uuid, stored_key uuid, meaning text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  a_uuid constant text := '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  -- This query computes the same UUID as idempotency_key, from the array of parts in $1.
  derive constant text := $query$
    SELECT encode(substr(set_byte(set_byte(hash,
      6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 1, 16), 'hex')::uuid
    FROM (
      SELECT sha256(
        string_agg(convert_to(length(bytes) || ':', 'UTF8') || bytes, '' ORDER BY place))
      FROM unnest($1) WITH ORDINALITY AS parts (part, place), convert_to(part, 'UTF8') AS bytes
      WHERE part IS NOT NULL) AS hashed (hash)$query$;
  read_key constant text := format($query$
    SELECT key::uuid, action::text, created_at::timestamptz, state = 'completed' AS is_completed,
      response_status::integer, resource_id::uuid, expires_at::timestamptz,
      CASE state WHEN 'in_progress' THEN (response_body ->> 'first_status')::integer END
        AS first_status,
      CASE state WHEN 'in_progress' THEN (response_body ->> 'takeover_seconds')::integer END
        AS takeover_seconds
    FROM %s
    WHERE principal_id = $1 AND key = ANY ($2)$query$, keys);
  given text := btrim(header, E' \t\r\n');
  is_uuid boolean := user_id COLLATE "C" ~* a_uuid;
  key uuid;
  id text;
  derived uuid;
  tenants text[] := ARRAY[tenant];
  principals uuid[];
  stored_keys uuid[];
  earlier_principal text := current_setting('app.principal', true);
  found record;
  followed record;
BEGIN
  IF coalesce(user_id, '') = '' OR coalesce(given, '') = '' THEN
    RAISE null_value_not_allowed USING
      MESSAGE = 'user_id and key must not be null or empty',
      DETAIL = 'A key belongs to a user, so it takes both to find a request.',
      HINT = 'Pass the id that your service passes, and the key as the client has sent it.';
  END IF;

  -- A quoted key (RFC 9651) can have escapes, and parameters after it.
  given := coalesce(
    regexp_replace(substring(given FROM E'^"((?:[^"\\\\]|\\\\.)*)"'), E'\\\\(.)', E'\\1', 'g'),
    given);
  IF given COLLATE "C" ~* a_uuid AND given <> '00000000-0000-0000-0000-000000000000' THEN
    key := given;
  ELSE
    EXECUTE derive INTO key USING ARRAY[given];
  END IF;

  -- For an empty tenant, a library passes a hash, the empty text, or no tenant.
  IF tenant = '' THEN
    EXECUTE derive INTO derived USING ARRAY['user', ''];
    tenants := ARRAY[derived::text, '', NULL];
  END IF;
  FOREACH tenant IN ARRAY tenants LOOP
    -- A user id that is a UUID is usually the principal itself. But an application may hash every
    -- user id into a principal, so we try both.
    IF is_uuid AND tenant IS NULL AND guest IS NOT TRUE THEN
      principals := principals || user_id::uuid;
    END IF;
    EXECUTE derive INTO derived
    USING CASE
      WHEN guest THEN ARRAY['guests', tenant]
      ELSE ARRAY['user', tenant, CASE WHEN is_uuid THEN user_id::uuid::text ELSE user_id END]
    END;
    principals := principals || derived;
  END LOOP;

  IF guest THEN
    -- The libraries pass the hash of a guest's id. The caller may have the id or the hash.
    FOREACH id IN ARRAY ARRAY[encode(sha256(convert_to(user_id, 'UTF8')), 'hex'), user_id] LOOP
      EXECUTE derive INTO derived USING ARRAY['guest', id, key::text];
      stored_keys := stored_keys || overlay(overlay(derived::text
        PLACING left(key::text, 15) FROM 1) PLACING substr(key::text, 20, 1) FROM 20)::uuid;
    END LOOP;
  ELSE
    stored_keys := ARRAY[key];
  END IF;

  FOREACH principal_id IN ARRAY principals LOOP
    PERFORM set_config('app.principal', principal_id::text, true); -- for row-level security
    EXECUTE read_key INTO found USING principal_id, stored_keys;
    EXIT WHEN found.key IS NOT NULL;
  END LOOP;
  -- If the client has followed a redirect, that request has the key of idempotency_key_in_chain.
  WHILE coalesce(found.first_status, abs(found.response_status)) IN (307, 308) LOOP
    key := left(found.key::text, 24) || right(encode(int8send(
      ('x' || right(found.key::text, 12))::bit(48)::bigint + x'9e3779b97f4b'::bigint), 'hex'), 12);
    EXECUTE read_key INTO followed USING principal_id, ARRAY[key];
    EXIT WHEN followed.key IS NULL;
    found := followed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  silent_since :=
    least(clock_timestamp() - make_interval(secs => found.takeover_seconds), silent_since);
  IF found.key IS NULL THEN
    principal_id := NULL;
    outcome := 'not_found';
    meaning := 'This does not show that nothing has happened. The request may be running in one '
      'transaction, have failed or expired, or have another user or tenant.';
  ELSIF starts_with(found.action, '(settled) ') THEN
    outcome := 'settled';
    meaning := 'Its outcome was unknown, and an operator has stored this response.';
  ELSIF found.is_completed AND found.response_status = @STATUS_IN_STEPS@ THEN
    outcome := 'in_progress';
    meaning := 'Some of its steps are done, and a retry runs the others.';
  ELSIF found.is_completed THEN
    outcome := 'completed';
    meaning := 'The request has finished with this status, and retries do not run it again.';
  ELSIF found.response_status = @STATUS_MARKED@
    AND found.first_status < 500 AND found.first_status <> 408
  THEN
    outcome := 'completed';
    meaning := 'The request has finished with this status, but its response could not be stored.';
  ELSIF found.first_status IS NULL AND found.created_at > silent_since THEN
    outcome := 'in_progress';
    meaning := 'The request is running, or its process has died a short time ago.';
  ELSIF found.response_status = @STATUS_MARKED@ THEN
    outcome := 'unknown';
    meaning := 'The request may have changed something, and did not finish. Check your data, '
      'then resolve or release the key.';
  ELSE
    outcome := 'in_progress';
    meaning := 'The request did not finish, and we saw no write. A retry runs it again.';
  END IF;
  IF found.expires_at <= clock_timestamp() AND found.response_status <> @STATUS_UNMARKED@ THEN
    meaning := 'The key has expired, so a retry would run the request again. Check your data, and '
      'do not let the client retry.';
  END IF;

  stored_key := found.key;
  action := regexp_replace(found.action, '^([(](settled|header)[)] )+', '');
  created_at := found.created_at;
  status := CASE
    WHEN found.is_completed THEN nullif(abs(found.response_status), @STATUS_IN_STEPS@)
    ELSE found.first_status
  END;
  -- While a key is in progress, resource_id holds the id of the attempt. We hide that id, because
  -- whoever knows it can mark the key.
  resource_id := CASE WHEN found.is_completed THEN found.resource_id END;
  RETURN NEXT;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_request(
  regclass, timestamptz, text, text, text, boolean) IS
'Internal: the part of idempotency_lookup that both installations share.';
