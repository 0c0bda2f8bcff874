-- Handles an attempt whose mark was lost. A crash can lose an asynchronous commit, and a failover
-- can lose any commit that the standby had not received. If a library has seen the mark of its
-- attempt commit, and the key has no mark, the handler's write is gone too. sql/own_commits.sql
-- describes the row of an attempt.

-- Decides what becomes of the key of an attempt whose committed mark is gone. The attempt must not
-- succeed, because its write is gone too. If the lost commit was all that the handler did, the
-- retry can run. Otherwise a later write or a call to another service may have survived, so the key
-- becomes an unknown outcome, as after a 500.
--
-- Returns one of these:
--
--   free      free the key, and tell the client to retry
--   unknown   the outcome is unknown
--   replaced  a retry has written under this key meanwhile, so its response counts
--   deleted   nothing was lost: the handler has deleted its own principal, and the key with it
CREATE FUNCTION @extschema@.idempotency_end_lost_attempt(keys regclass, claim jsonb, response jsonb)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  claimed_at timestamptz := claim ->> 'created_at';
  claimed_by xid8 := claim ->> 'xid';
  is_single_commit boolean := response @> '{"single_commit": true}'
    AND NOT response @> '{"has_effect": true}' AND NOT claim ? 'has_steps';
  has_no_principal boolean;
  ttl interval;
  unknown_outcome_ttl interval;
  expiry timestamptz;
  keep_until timestamptz;
  body jsonb;
  is_ours boolean;
BEGIN
  EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)', home)
  INTO has_no_principal
  USING keys, principal;
  -- The principal is missing because the handler has deleted it, or because a failover has lost it.
  -- A failover would also have lost the claim. So if the claim's transaction is still committed,
  -- the handler has deleted the principal.
  IF has_no_principal AND NOT is_single_commit
    AND claimed_by < pg_snapshot_xmax(pg_current_snapshot())
  THEN
    IF pg_xact_status(claimed_by) = 'committed' THEN
      RETURN 'deleted';
    END IF;
  END IF;

  RAISE WARNING 'the idempotency key of a request has lost its mark' USING
    DETAIL = format('The request with the key %s of the principal %s has committed, '
      'but its key was deleted, or a crash or a failover has lost that commit.', id, principal),
    HINT = 'To lose no commit, leave synchronous_commit on, and use a synchronous standby.';
  IF has_no_principal THEN
    RETURN 'unknown'; -- the foreign key allows no row for a missing principal, so store nothing
  ELSIF is_single_commit THEN
    RETURN 'free';
  END IF;

  EXECUTE format($query$
    SELECT coalesce($1, %1$s.idempotency_setting('key_ttl')),
      %1$s.idempotency_setting('unknown_outcome_ttl')$query$, home)
  INTO ttl, unknown_outcome_ttl
  USING claim ->> 'ttl';
  expiry := (claimed_at AT TIME ZONE 'UTC' + ttl) AT TIME ZONE 'UTC';
  keep_until := greatest(expiry, claimed_at + make_interval(
    secs => (claim ->> 'takeover_seconds')::integer + extract(epoch FROM unknown_outcome_ttl)));
  body := jsonb_build_object('first_status', 500, 'keep_until', keep_until, 'expires_at', expiry);

  -- Store the key as an unknown outcome, which is a marked row (status 101). The row gets a new
  -- attempt id, or a repeated idempotency_close would think that this attempt still had its mark.
  --
  -- We also overwrite an unmarked row, even if a retry has claimed it meanwhile. That retry then
  -- fails at its mark, before its write commits. Before version 1.7, the claim did not include the
  -- action and the fingerprint, so we use placeholders if they are missing.
  EXECUTE format($query$
    INSERT INTO %s AS k (principal_id, key, action, request_sha256, response_status, response_body,
      resource_id, created_at, expires_at)
    VALUES ($1, $2, $3, $4, 101, $5, $6, $7, $8)
    ON CONFLICT (principal_id, key) DO UPDATE
    SET response_status = 101, response_body = $5, resource_id = $6, created_at = $7,
      expires_at = $8
    WHERE k.state = 'in_progress' AND k.response_status = 100$query$, keys)
  USING principal, id, coalesce(claim ->> 'action', '(unknown)'),
    decode(coalesce(claim ->> 'fingerprint', repeat('0', 64)), 'hex'),
    body, gen_random_uuid(), claimed_at, keep_until;
  EXECUTE format('SELECT created_at = $3 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO is_ours
  USING principal, id, claimed_at;
  RETURN CASE WHEN is_ours THEN 'unknown' ELSE 'replaced' END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_lost_attempt IS
'Internal: decides what becomes of the key of an attempt whose committed mark is gone.';

-- It is safe to let every role call this function, because it runs with the caller's privileges, so
-- the caller still needs access to idempotency_keys.
GRANT EXECUTE ON FUNCTION @extschema@.idempotency_end_lost_attempt TO PUBLIC;
