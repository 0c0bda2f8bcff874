-- Manages the keys of handlers that keep their own commits. docs/protocol.md has the rules.
--
-- Such a key is committed while it is in progress. The table cannot get another column, so the row
-- uses the columns that are empty until there is a response:
--
--   resource_id      the random id of the attempt that holds the key
--   response_status  STATUS_UNMARKED at first, and STATUS_MARKED once a write has committed
--   response_body    expires_at        when a stored response will expire, by its ttl
--                    keep_until        how long the row stays if it gets no response
--                    takeover_seconds  takeover_after of the session that claimed it, if recorded
--                    case_expires      present if unknown_outcome_ttl had a limit at the claim
--                    first_status      the status of an unstored response that ended the attempt
--
-- However short the ttl is, neither a retry nor the cleanup may treat a running attempt as expired.
-- So a new row expires at keep_until, which is no earlier than the time of the claim plus
-- takeover_after plus unknown_outcome_ttl. The last of these settings is at least a day, and counts
-- as a day here if it is never. The mark sets the column expires_at to infinity, unless the row has
-- case_expires. Whatever ends the attempt without an open case gives the row a finite expiry again.
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role. Their statements are planned anew in each call, which is too slow for the
-- usual request. So each installation has its own code to claim, to mark, and to store a response.

CREATE FUNCTION @extschema@.idempotency_meet_attempt(
  keys regclass, principal uuid, id uuid, fingerprint bytea, attempt uuid, takeover_seconds integer,
  OUT verdict text, OUT first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  holder record;
  state text;
  is_comparable boolean;
  is_same_request boolean;
  is_locked boolean;
BEGIN
  verdict := 'running';
  EXECUTE format($query$
    SELECT resource_id AS attempt, response_status, response_body, request_sha256, created_at
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND state = 'in_progress'
    AND response_status IN (@STATUS_UNMARKED@, @STATUS_MARKED@)$query$, keys)
  INTO holder
  USING principal, id;
  IF holder.attempt IS NULL THEN
    RETURN; -- the attempt has ended just now, or the row is not that of an attempt
  END IF;
  first_status := holder.response_body ->> 'first_status';
  EXECUTE format($query$
    SELECT %1$s.idempotency_state_of_attempt($1, $2, $3, $4),
      %1$s.idempotency_is_comparable($5, $6), %1$s.idempotency_is_same_request($5, $6)$query$,
    (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
  INTO state, is_comparable, is_same_request
  USING holder.response_status::integer, holder.response_body, holder.created_at,
    clock_timestamp() - make_interval(secs => takeover_seconds),
    holder.request_sha256::bytea, fingerprint;

  IF holder.response_status = @STATUS_MARKED@ THEN
    verdict := CASE
      WHEN state = 'running' THEN 'running'
      WHEN NOT is_comparable THEN 'other_secret'
      WHEN NOT is_same_request THEN 'reuse'
      WHEN state = 'finished' THEN 'response_not_kept'
      ELSE 'outcome_unknown'
    END;
    RETURN;
  END IF;

  -- The attempt has no mark. If its handler has responded (first_status is set), any request can
  -- take the key over. Otherwise the caller has to use own commits, and one of two things must
  -- hold: the attempt is older than takeover_after, or the caller is that same attempt, and repeats
  -- its claim because the reply was lost.
  IF first_status IS NULL AND attempt IS NULL OR state = 'running' AND attempt <> holder.attempt
  THEN
    RETURN;
  END IF;

  -- If the row is locked, a mark is about to commit, or another retry is taking the key over. We
  -- then skip the row, and the verdict stays running.
  EXECUTE format($query$
    SELECT true
    FROM %s
    WHERE principal_id = $1 AND key = $2 AND resource_id = $3
    AND state = 'in_progress' AND response_status = @STATUS_UNMARKED@
    FOR UPDATE SKIP LOCKED$query$, keys)
  INTO is_locked
  USING principal, id, holder.attempt;
  IF is_locked THEN
    EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys) USING principal, id;
    verdict := 'free';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_meet_attempt(
  regclass, uuid, uuid, bytea, uuid, integer) IS
'Internal: says whether the attempt of a key in progress is running or has ended, and frees the '
'key if that attempt has committed nothing and a retry can take over.';

-- Decides whether a retry waits for a running attempt. It waits only while the attempt is younger
-- than the wait limit, because an older attempt may have died with its process, and in most HTTP
-- servers a waiting retry holds a thread.
--
-- running_ms is the attempt's age, or null if it is beyond that limit. In that case retry_after
-- tells the client to come back after half of the attempt's age, but within a minute, and no later
-- than the moment at which a retry may take the key over.
CREATE FUNCTION @extschema@.idempotency_pace_retry(
  began timestamptz, wait_timeout interval, takeover_seconds integer,
  OUT running_ms bigint, OUT retry_after integer)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  wait_limit interval :=
    coalesce(nullif(current_setting('lock_timeout')::interval, '0'), wait_timeout);
  seconds numeric := greatest(extract(epoch FROM clock_timestamp()) - extract(epoch FROM began), 0);
BEGIN
  IF seconds < extract(epoch FROM wait_limit) THEN
    running_ms := floor(1000 * seconds);
    retry_after := 1;
  ELSE
    retry_after := greatest(1, least(floor(seconds / 2), 60, ceil(takeover_seconds - seconds)));
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_pace_retry(timestamptz, interval, integer) IS
'Internal: says whether a retry may wait for a running attempt, and when its client should come '
'back.';

-- Clients usually time out after 10 or 30 seconds, so their retry meets an attempt that is older
-- than the wait limit, and often still alive. For a minute we therefore add the attempt's age to
-- the 409, which allows the library to wait if it can spare a thread. The reply still tells the
-- library to send the 409, and not to wait, because a library that does not limit its waiting
-- retries would let them occupy all of its threads.
CREATE FUNCTION @extschema@.idempotency_age_of_slow_attempt(began timestamptz)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  seconds numeric := extract(epoch FROM clock_timestamp()) - extract(epoch FROM began);
BEGIN
  RETURN CASE WHEN seconds BETWEEN 0 AND 60 THEN floor(1000 * seconds) END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_age_of_slow_attempt(timestamptz) IS
'Internal: the age of an attempt in milliseconds, or null if no retry should wait for it any more.';
