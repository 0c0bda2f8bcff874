-- Ends an attempt with own commits. This decides whether a write can be repeated, so it is done in
-- three parts: idempotency_find_key reads, idempotency_decide_end decides without touching a table,
-- and idempotency_apply_end writes. tests/regress/expected/end_decision.out has the decision as a
-- table, and sql/requests/own_commits.sql describes the row of an attempt.

-- Says what has become of a key that no longer belongs to its attempt:
--
--   stored             an earlier close of this attempt has stored its response
--   settled            an operator has stored a response
--   gone               it was released, taken over by a retry, or lost in a crash
--   principal_deleted  its principal is missing, although the claim is still committed
--   principal_lost     its principal is missing, and a failover has lost the claim too
CREATE FUNCTION @extschema@.idempotency_find_key(keys regclass, claim jsonb)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  principal uuid := claim ->> 'principal_id';
  claimed_by xid8 := claim ->> 'xid';
  key_state text;
  has_no_principal boolean;
BEGIN
  EXECUTE format($query$
    SELECT CASE
      WHEN starts_with(action, '(settled) ') THEN 'settled'
      WHEN state = 'completed' THEN 'stored'
      ELSE 'gone'
    END
    FROM %s
    WHERE principal_id = $1 AND key = $2
    AND created_at IN ($3, $3 + interval '1 microsecond') -- see sql/requests/lost_mark.sql
    $query$, keys)
  INTO key_state
  USING principal, (claim ->> 'key')::uuid, (claim ->> 'created_at')::timestamptz;
  IF key_state IS NOT NULL THEN
    RETURN key_state;
  END IF;

  EXECUTE format('SELECT %s.idempotency_principal_is_deleted($1, $2)',
    (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
  INTO has_no_principal
  USING keys, principal;
  RETURN CASE
    WHEN NOT has_no_principal THEN 'gone'
    WHEN claimed_by >= pg_snapshot_xmax(pg_current_snapshot()) THEN 'principal_lost'
    WHEN pg_xact_status(claimed_by) = 'committed' THEN 'principal_deleted'
    ELSE 'principal_lost'
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_find_key(regclass, jsonb) IS
'Internal: what has become of a key that no longer belongs to its attempt.';

CREATE FUNCTION @extschema@.idempotency_has_temporary_error(response jsonb)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN response
  @? '$.sqlstates[*] ? (@ like_regex "^(40001|40P01|55P03|25006|IK001|08...|53...|57...)$")';

COMMENT ON FUNCTION @extschema@.idempotency_has_temporary_error(jsonb) IS
'Internal: whether a handler has met an error of the database that a retry may not meet.';

-- key_state is marked or unmarked if the attempt still holds its key, and otherwise a result of
-- idempotency_find_key. kind classifies the response, which matters if the handler had no effect:
--
--   success         a 2xx other than an HTML page, which is stored
--   page            an HTML page with a 2xx, or a redirect, which is not stored. Its handler may
--                   have rejected a form, or set a cookie that a replay would lack
--   final_error     an error that is stored. With the key of a form, only if it is declared final
--   other           any other error, which is not stored
--
-- change says what happens to the key's row:
--
--   none            nothing, or the caller stores the response
--   delete          the key is free, so the retry runs
--   restore_draft   the key is free, and gets back the draft that this attempt has replaced
--   keep_unmarked   the retry runs, unless a late write of the handler marks the key first
--   keep_finished   retries get response_not_kept
--   keep_unknown    retries get outcome_unknown
--   insert_unknown  retries get outcome_unknown, although the row or its mark was lost
--
-- reply says what idempotency_close does:
--
--   store           store the handler's response, and send it
--   stored_before   send the response that an earlier close has stored
--   send            send the handler's response
--   watch           send the handler's response, and keep watching for a late write
--   replaced        send request_in_progress in its place, so that the client retries
--   unknown         send outcome_unknown in its place
--
-- warning is lost_mark if the handler has committed a write whose mark is gone, and settled_early
-- if an operator has taken the handler for dead.
CREATE FUNCTION @extschema@.idempotency_decide_end(
  key_state text, claim jsonb, response jsonb, kind text, can_be_stored boolean,
  OUT change text, OUT reply text, OUT warning text)
LANGUAGE plpgsql IMMUTABLE CALLED ON NULL INPUT PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer := response ->> 'status';
  -- A timeout can respond with 408 while the handler is still running, so that is a failure too.
  has_failed boolean := status >= 500 OR status = 408;
  asks_for_retry boolean := status IN (401, 428, 429)
    OR status >= 400 AND response @> '{"temporary": true}';
  has_other_effect boolean := response @> '{"has_effect": true}' OR claim ? 'has_steps';
  holds_key boolean := key_state IN ('marked', 'unmarked');
  mark_was_refused boolean := response @> '{"sqlstates": ["IK008"]}';
  free_key text := CASE WHEN claim ? 'replaced_draft' THEN 'restore_draft' ELSE 'delete' END;
  is_single_commit boolean;
BEGIN
  change := 'none';

  IF key_state = 'stored' THEN
    reply := 'stored_before';

  ELSIF key_state = 'settled' THEN
    reply := 'replaced'; -- the client's retry gets the operator's response
    warning := 'settled_early';

  ELSIF asks_for_retry THEN
    reply := 'send';
    IF holds_key THEN
      change := CASE WHEN key_state = 'marked' OR has_other_effect THEN 'delete' ELSE free_key END;
    END IF;

  -- The library has seen a mark commit, which is gone. So its write may be gone too, and the
  -- attempt must not succeed. The retry can run only if that commit was all that the handler did.
  ELSIF key_state <> 'marked' AND response @> '{"marked": true}' THEN
    is_single_commit := response @> '{"single_commit": true}' AND NOT has_other_effect;
    warning := 'lost_mark';
    IF key_state = 'principal_deleted' AND NOT is_single_commit THEN
      reply := 'send';
      warning := NULL; -- a later commit of the handler has deleted its own user
    ELSIF key_state IN ('principal_deleted', 'principal_lost') THEN
      reply := 'unknown'; -- the foreign key allows no row
    ELSIF is_single_commit THEN
      reply := 'replaced';
      change := CASE WHEN holds_key THEN free_key ELSE 'none' END;
    ELSE
      reply := 'unknown';
      change := 'insert_unknown';
    END IF;

  -- Usually a retry has taken the key over. But the handler may also have deleted its own user.
  ELSIF NOT holds_key THEN
    reply := CASE
      WHEN key_state <> 'gone' AND NOT mark_was_refused THEN 'send'
      WHEN status < 400 THEN 'replaced'
      ELSE 'watch'
    END;

  -- The handler has had an effect, so it must not run again.
  ELSIF key_state = 'marked' OR has_other_effect THEN
    IF can_be_stored AND NOT has_failed THEN
      reply := 'store';
    ELSE
      reply := 'send';
      change := CASE WHEN has_failed THEN 'keep_unknown' ELSE 'keep_finished' END;
    END IF;

  -- From here on, the handler has had no effect. It can report a temporary error of the database
  -- even with a 200, as GraphQL does.
  ELSIF has_failed OR mark_was_refused OR @extschema@.idempotency_has_temporary_error(response) THEN
    reply := CASE WHEN mark_was_refused AND status < 400 THEN 'replaced' ELSE 'watch' END;
    change := 'keep_unmarked';

  ELSIF can_be_stored AND (kind = 'success'
    OR kind = 'final_error' AND (NOT claim ? 'is_form' OR response @> '{"final": true}'))
  THEN
    reply := 'store';

  ELSIF status < 400 OR claim ? 'replaced_draft' THEN
    reply := 'send';
    change := free_key;

  ELSE
    reply := 'watch';
    change := 'keep_unmarked';
  END IF;

  -- A failure promises the client nothing, so we never replace it.
  IF has_failed AND reply IN ('replaced', 'unknown') THEN
    reply := 'watch';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_decide_end(text, jsonb, jsonb, text, boolean) IS
'Internal: decides what becomes of the key and the response of an attempt, and changes nothing.';

-- Records the status of an attempt that has ended without a stored response. change is one of the
-- three results of idempotency_decide_end that begin with "keep".
CREATE FUNCTION @extschema@.idempotency_keep_attempt(
  keys regclass, claim jsonb, status integer, change text)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  times jsonb;
  expiry timestamptz;
BEGIN
  -- The SELECT is separate, because Citus refuses casts to timestamptz in an UPDATE.
  EXECUTE format('SELECT response_body FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO times
  USING principal, id;
  expiry := CASE change
    WHEN 'keep_unknown' THEN CASE
      WHEN times ? 'case_expires' THEN (times ->> 'keep_until')::timestamptz
      ELSE 'infinity'
    END
    -- No operator has to look at this key, so it expires with its ttl, but not within 24 hours.
    WHEN 'keep_finished' THEN least((times ->> 'keep_until')::timestamptz,
      greatest((times ->> 'expires_at')::timestamptz, clock_timestamp() + interval '24 hours'))
    -- The row stays for takeover_after, so that a late write of the handler can still mark it.
    WHEN 'keep_unmarked'
    THEN clock_timestamp() + make_interval(secs => (claim ->> 'takeover_seconds')::integer)
  END;
  EXECUTE format($query$
    UPDATE %s
    SET response_status = $3, response_body = $4, expires_at = $5
    WHERE principal_id = $1 AND key = $2$query$, keys)
  USING principal, id,
    CASE change WHEN 'keep_unmarked' THEN @STATUS_UNMARKED@ ELSE @STATUS_MARKED@ END,
    times || jsonb_build_object('first_status', status), expiry;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keep_attempt(regclass, jsonb, integer, text) IS
'Internal: records the status of an attempt that has ended without a stored response.';

-- Carries out a result of idempotency_decide_end, and returns its reply.
CREATE FUNCTION @extschema@.idempotency_apply_end(
  keys regclass, claim jsonb, response jsonb, decision record)
RETURNS text
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace;
  principal uuid;
  id uuid;
  status integer;
  is_inserted boolean;
BEGIN
  IF decision.change = 'none' AND decision.warning IS NULL THEN
    RETURN decision.reply;
  END IF;
  home := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal := claim ->> 'principal_id';
  id := claim ->> 'key';
  status := response ->> 'status';

  IF decision.warning = 'lost_mark' THEN
    RAISE WARNING 'the idempotency key of a request has lost its mark' USING
      DETAIL = format('The request with the key %s of the principal %s has committed, '
        'but its key was deleted, or a crash or a failover has lost that commit.', id, principal),
      HINT = 'To lose no commit, leave synchronous_commit on, and use a synchronous standby.';
  ELSIF decision.warning = 'settled_early' THEN
    RAISE WARNING 'a request has ended after its idempotency key was resolved' USING
      DETAIL = format('The request with the key %s of the principal %s has ended with the status '
        '%s, and may have written since the operator looked.', id, principal, status),
      HINT = 'Check its data again. idempotency_reopen_case takes a wrong response back.';
  END IF;

  CASE decision.change
    WHEN 'none' THEN
      NULL;
    WHEN 'delete' THEN
      EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys)
      USING principal, id;
    WHEN 'restore_draft' THEN
      EXECUTE format('SELECT %s.idempotency_end_form($1, $2, $3, $4, false, false, $5)', home)
      USING keys, principal, id, status, claim ->> 'replaced_draft';
    WHEN 'keep_unmarked', 'keep_finished', 'keep_unknown' THEN
      EXECUTE format('SELECT %s.idempotency_keep_attempt($1, $2, $3, $4)', home)
      USING keys, claim, status, decision.change;
    WHEN 'insert_unknown' THEN
      EXECUTE format('SELECT %s.idempotency_insert_unknown($1, $2)', home)
      INTO is_inserted
      USING keys, claim;
      -- Only the INSERT can tell whether a retry has written first. Its response then counts.
      IF NOT is_inserted AND decision.reply = 'unknown' THEN
        RETURN 'replaced';
      END IF;
  END CASE;
  RETURN decision.reply;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_apply_end(regclass, jsonb, jsonb, record) IS
'Internal: carries out the decision about the end of an attempt.';

-- The caller has locked the row of the attempt, and has_mark is null if there is no such row. Keep
-- this function a single expression without a SET clause, so that the planner can inline it.
CREATE FUNCTION @extschema@.idempotency_end_attempt(
  keys regclass, claim jsonb, response jsonb, kind text, can_be_stored boolean, has_mark boolean)
RETURNS text
LANGUAGE sql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
RETURN CASE
  -- The usual end: a success after a write is stored, whatever else the library reports.
  WHEN has_mark AND can_be_stored AND kind IN ('success', 'page') THEN 'store'
  ELSE @extschema@.idempotency_apply_end(keys, claim, response, @extschema@.idempotency_decide_end(
    CASE
      WHEN has_mark THEN 'marked'
      WHEN NOT has_mark THEN 'unmarked'
      ELSE @extschema@.idempotency_find_key(keys, claim)
    END,
    claim, response, kind, can_be_stored))
END;

COMMENT ON FUNCTION @extschema@.idempotency_end_attempt(
  regclass, jsonb, jsonb, text, boolean, boolean) IS
'Internal: decides what becomes of the key of an attempt with own commits.';
