-- Handles an attempt whose mark was lost. A crash can lose an asynchronous commit, and a failover
-- can lose any commit that the standby had not received. If a library has seen the mark of its
-- attempt commit, and the key has no mark, the handler's write is gone too.
-- sql/requests/own_commits.sql describes the row of an attempt.

-- Makes the key of such an attempt an unknown outcome, as after a 500. Returns false if a retry has
-- written under this key meanwhile.
CREATE FUNCTION @extschema@.idempotency_insert_unknown(keys regclass, claim jsonb)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  -- An operator may have released this attempt while it was still running, and names a case by its
  -- created_at. The new case gets another one, so that a repeated release leaves it alone.
  claimed_at timestamptz := (claim ->> 'created_at')::timestamptz + interval '1 microsecond';
  ttl interval;
  case_ttl interval;
  expiry timestamptz;
  keep_until timestamptz;
  body jsonb;
  is_ours boolean;
BEGIN
  EXECUTE format($query$
    SELECT coalesce($1, %1$s.idempotency_setting('key_ttl'::text)),
      nullif(%1$s.idempotency_setting('unknown_outcome_ttl'::text), 'never')$query$, home)
  INTO ttl, case_ttl
  USING claim ->> 'ttl';
  expiry := (claimed_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
  keep_until := greatest(expiry, claimed_at + make_interval(
    secs => (claim ->> 'takeover_seconds')::integer
      + extract(epoch FROM coalesce(case_ttl, '1 day'))));
  body := jsonb_strip_nulls(jsonb_build_object('first_status', 500, 'keep_until', keep_until,
    'expires_at', expiry, 'case_expires', case_ttl > '0'));

  -- Store the key as an unknown outcome, which is a marked row. The row gets a new
  -- attempt id, or a repeated idempotency_close would think that this attempt still had its mark.
  --
  -- We also overwrite an unmarked row, even if a retry has claimed it meanwhile. That retry then
  -- fails at its mark, before its write commits.
  EXECUTE format($query$
    INSERT INTO %s AS k (principal_id, key, action, request_sha256, response_status, response_body,
      resource_id, created_at, expires_at)
    VALUES ($1, $2, $3, $4, @STATUS_MARKED@, $5, $6, $7, $8)
    ON CONFLICT (principal_id, key) DO UPDATE
    SET response_status = @STATUS_MARKED@, response_body = $5, resource_id = $6, created_at = $7,
      expires_at = $8
    WHERE k.state = 'in_progress' AND k.response_status = @STATUS_UNMARKED@$query$, keys)
  USING principal, id, claim ->> 'action', decode(claim ->> 'fingerprint', 'hex'),
    body, gen_random_uuid(), claimed_at,
    CASE WHEN case_ttl IS NULL THEN 'infinity' ELSE keep_until END;
  EXECUTE format('SELECT created_at = $3 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO is_ours
  USING principal, id, claimed_at;
  RETURN is_ours IS TRUE;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_insert_unknown(regclass, jsonb) IS
'Internal: stores an unknown outcome for an attempt whose committed mark is gone.';
