-- Lets a client follow a 307 or 308 with its key. With own commits, a redirect after a mark is
-- stored, so that its write is not repeated. The request to the new address has the same key and
-- another fingerprint, which would be a reuse. So it is stored under a key of its own.

-- Returns the key after (1) or before (-1) this one in a chain of redirects. We add a constant to
-- the last 12 digits, so the key keeps the time that partitions and the check for late retries
-- read. The constant is large, so that a client who counts its keys does not reach the result.
CREATE FUNCTION @extschema@.idempotency_key_in_chain(id uuid, direction integer)
RETURNS uuid
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
  SELECT (left(id::text, 24) || right(encode(int8send(digits + direction * step), 'hex'), 12))::uuid
  FROM (SELECT ('x' || right(id::text, 12))::bit(48)::bigint, x'9e3779b97f4b'::bigint)
    AS numbers (digits, step)
$$;

COMMENT ON FUNCTION @extschema@.idempotency_key_in_chain(uuid, integer) IS
'Internal: the key after or before this one, in a chain of redirects.';

-- Returns the key for a request that has met a row with another fingerprint, or null if that row is
-- not a redirect that the request can have followed.
CREATE FUNCTION @extschema@.idempotency_follow_redirects(
  keys regclass, principal uuid, id uuid, action text, fingerprint bytea)
RETURNS uuid
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  most_redirects constant integer := 20; -- as many as a browser follows
  labels constant text := '^([(]header[)] )';
  reached uuid := id;
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  redirect record;
  is_comparable boolean;
BEGIN
  action := regexp_replace(action, labels, '');
  FOR hop IN 1..most_redirects LOOP
    EXECUTE format($query$
      SELECT regexp_replace(action, $4, '') AS action, request_sha256::bytea AS fingerprint,
        substring(response_body #>> '{headers,Location}' FROM '^(?:[a-z]+://[^/?]*)?([^?]*)[?]')
          AS path_before_query
      FROM %s
      WHERE principal_id = $1 AND key = $2
      AND NOT %s.idempotency_is_same_request(request_sha256::bytea, $3)
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = @STATUS_MARKED@
          AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys, home)
    INTO redirect
    USING principal, reached, fingerprint, labels;
    EXIT WHEN redirect.action IS NULL;
    -- Under another secret, the request may be a retry of the one that got the redirect.
    EXECUTE format('SELECT %s.idempotency_is_comparable($1, $2)', home)
    INTO is_comparable
    USING redirect.fingerprint, fingerprint;
    EXIT WHEN NOT is_comparable;
    -- A changed request to the old route is a reuse, and would repeat the redirect's write. We know
    -- a route only by its action, so the same action passes only if the redirect changed the query.
    EXIT WHEN redirect.action = action
      AND (redirect.path_before_query IN ('', split_part(action, ' ', 2))) IS NOT TRUE;
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, 1)', home) INTO reached USING reached;
  END LOOP;
  RETURN nullif(reached, id);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_follow_redirects(regclass, uuid, uuid, text, bytea) IS
'Internal: the key of a request that has followed a stored 307 or 308, or null.';

-- A retry finds its row only through the redirects before it, so they must not expire earlier.
CREATE FUNCTION @extschema@.idempotency_keep_redirects(keys regclass, principal uuid, id uuid)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  expiry timestamptz;
  kept bigint;
BEGIN
  -- A redirect never takes over an infinite expiry, because nothing would shorten it again.
  EXECUTE format($query$
    SELECT coalesce(nullif(expires_at, 'infinity'), (response_body ->> 'keep_until')::timestamptz)
    FROM %s
    WHERE principal_id = $1 AND key = $2$query$, keys)
  INTO expiry
  USING principal, id;
  LOOP
    EXECUTE format('SELECT %s.idempotency_key_in_chain($1, -1)', home) INTO id USING id;
    EXECUTE format($query$
      UPDATE %s
      SET expires_at = greatest(expires_at, $3)
      WHERE principal_id = $1 AND key = $2
      AND (abs(response_status::integer) IN (307, 308)
        OR response_status = @STATUS_MARKED@
          AND response_body ->> 'first_status' IN ('307', '308'))$query$,
      keys)
    USING principal, id, expiry;
    GET DIAGNOSTICS kept = ROW_COUNT;
    EXIT WHEN kept = 0;
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_redirects(regclass, uuid, uuid) IS
'Internal: keeps the redirects that lead to a key for as long as that key.';
