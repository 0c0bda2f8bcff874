-- Defines, lists, counts and prolongs the keys whose outcome is unknown, which are the open cases.
-- sql/requests/own_commits.sql describes the row of such a key, and sql/operations/settle.sql
-- settles it.

-- Returns the state of a key in progress:
--
--   running   the handler has not responded, and its takeover_after has not passed
--   free      it has committed no write, so a retry can run
--   finished  it has written and responded, but the response could not be stored
--   unknown   it has written, and has then failed or gone silent
--
-- silent_since comes from the caller's takeover_after, which can only add to the attempt's own
-- time. So no session takes a slow request for dead too early, and an operator can still allow more
-- time.
--
-- The lookup, the count and the cleanup run as the table's owner, so they must not call this
-- function, and have copies of its condition. tests/regress/sql/open_cases.sql shows that all
-- agree.
CREATE FUNCTION @extschema@.idempotency_state_of_attempt(
  response_status integer, response_body jsonb, created_at timestamptz, silent_since timestamptz)
RETURNS text
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  first_status integer := response_body ->> 'first_status';
  takeover_seconds integer := response_body ->> 'takeover_seconds';
BEGIN
  silent_since := least(clock_timestamp() - takeover_seconds * interval '1s', silent_since);
  RETURN CASE
    WHEN first_status IS NULL AND created_at > silent_since THEN 'running'
    WHEN response_status IS DISTINCT FROM @STATUS_MARKED@ THEN 'free'
    WHEN first_status < 500 AND first_status <> 408 THEN 'finished'
    ELSE 'unknown'
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_state_of_attempt(
  integer, jsonb, timestamptz, timestamptz) IS
'Internal: whether an attempt is running, has left its key free, has finished, or is unknown.';

CREATE FUNCTION @extschema@.idempotency_warn_of_hidden_keys(keys regclass, listed text)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF row_security_active(keys) AND NOT (
    SELECT coalesce(
      bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
    FROM pg_policy
    WHERE polrelid = keys AND polcmd IN ('r', '*')
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE WARNING 'row-level security can hide % from this role', listed USING
      DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
      HINT = 'Use a role with BYPASSRLS, or give this role a policy FOR SELECT USING (true).';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_warn_of_hidden_keys(regclass, text) IS
'Internal: warns if a list that the calling role reads from the keys can be incomplete.';

CREATE FUNCTION @extschema@.idempotency_unknown_outcomes()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, created_at timestamptz, first_status integer)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  keys regclass := home || '.idempotency_keys';
  silent_since timestamptz;
BEGIN
  EXECUTE format('SELECT %s.idempotency_warn_of_hidden_keys($1, $2)', home)
  USING keys, text 'open cases';
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;
  -- MATERIALIZED keeps our function on this server, because a worker of Citus may not have it.
  RETURN QUERY EXECUTE format($query$
    WITH marked AS MATERIALIZED (
      SELECT principal_id, key, action, created_at, response_body
      FROM %s
      WHERE state = 'in_progress' AND response_status = @STATUS_MARKED@)
    SELECT principal_id, key, action, created_at, (response_body ->> 'first_status')::integer
    FROM marked
    WHERE %s.idempotency_state_of_attempt(
      @STATUS_MARKED@, response_body, created_at, $1) = 'unknown'
    ORDER BY created_at$query$, keys, home)
  USING silent_since;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unknown_outcomes() IS
'Lists the keys whose handler committed a write and then failed or went silent, so their retries '
'get `outcome_unknown`. `first_status` is null if there was no response. Reads the whole table. '
'Example: SELECT key, action FROM idempotency_unknown_outcomes();';

CREATE FUNCTION @extschema@.idempotency_silent_since()
RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN pg_catalog.timezone('UTC', pg_catalog.timezone('UTC', pg_catalog.clock_timestamp())
  OPERATOR(pg_catalog.-)
  @extschema@.idempotency_setting('takeover_after'::pg_catalog.text)::pg_catalog.interval);

COMMENT ON FUNCTION @extschema@.idempotency_silent_since() IS
'Internal: an attempt that began at this time or earlier no longer counts as running.';

-- idempotency_open_cases runs this function with the privileges of the table's owner. So this
-- function must not call other functions of pg_idempotency, which the schema's owner could replace.
CREATE FUNCTION @extschema@.idempotency_count_open_cases(keys regclass, silent_since timestamptz)
RETURNS TABLE (cases bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), nullif(min(expires_at), 'infinity')
    FROM (
      SELECT created_at, expires_at, (response_body ->> 'first_status')::integer AS first_status,
        (response_body ->> 'takeover_seconds')::integer * interval '1s' AS takeover_after
      FROM %s
      WHERE response_status = @STATUS_MARKED@ AND state = 'in_progress'
      OFFSET 0) AS marked -- so that no cast meets the body of a stored response
    WHERE coalesce(first_status >= 500 OR first_status = 408,
      created_at <= least($2 - takeover_after, $1))$query$, keys)
  USING silent_since, clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_count_open_cases(regclass, timestamptz) IS
'Internal: the part of idempotency_open_cases that both installations share.';

-- Reads a key for an operator. Its state is null if there is no such key, settled, in_steps or
-- finished if it is completed, and otherwise that of its attempt. For row-level security, this
-- function sets app.principal, which the caller has to restore.
CREATE FUNCTION @extschema@.idempotency_read_key(
  home regnamespace, principal uuid, id uuid, for_update boolean,
  OUT state text, OUT action text, OUT created_at timestamptz, OUT expires_at timestamptz,
  OUT times jsonb)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  status integer;
BEGIN
  PERFORM set_config('app.principal', principal::text, true);
  EXECUTE format($query$
    SELECT state, action, created_at, expires_at,
      CASE state WHEN 'in_progress' THEN response_body END, response_status
    FROM %s.idempotency_keys
    WHERE principal_id = $1 AND key = $2
    %s$query$, home, CASE WHEN for_update THEN 'FOR UPDATE' END)
  INTO state, action, created_at, expires_at, times, status
  USING principal, id;
  IF state = 'in_progress' THEN
    EXECUTE format(
      'SELECT %1$s.idempotency_state_of_attempt($1, $2, $3, %1$s.idempotency_silent_since())', home)
    INTO state
    USING status, times, created_at;
  ELSIF state = 'completed' THEN
    state := CASE
      WHEN starts_with(action, '(settled) ') THEN 'settled'
      WHEN status = @STATUS_IN_STEPS@ THEN 'in_steps'
      ELSE 'finished'
    END;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_read_key(regnamespace, uuid, uuid, boolean) IS
'Internal: reads a key and its state, for the functions that change an open case.';

CREATE FUNCTION @extschema@.idempotency_prolong_cases(ttl interval)
RETURNS bigint
LANGUAGE plpgsql VOLATILE CALLED ON NULL INPUT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  earlier_principal text := current_setting('app.principal', true);
  keep_until timestamptz := clock_timestamp() + ttl;
  listed record;
  held record;
  cases bigint := 0;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF (ttl > '0') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'ttl must be positive',
      DETAIL = 'It is the time from now for which the open cases are kept.',
      HINT = 'Pass an interval such as ''30 days''.';
  END IF;
  -- We go key by key, because row-level security lets a role change one principal's keys at a time.
  FOR listed IN EXECUTE format('SELECT * FROM %s.idempotency_unknown_outcomes()', home) LOOP
    EXECUTE format('SELECT * FROM %s.idempotency_read_key($1, $2, $3, for_update => true)', home)
    INTO held
    USING home, listed.principal_id, listed.key;
    CONTINUE WHEN held.state IS DISTINCT FROM 'unknown';
    cases := cases + 1;
    -- A case that never expires needs a later keep_until too, for the redirects that lead to it.
    CONTINUE WHEN keep_until <= coalesce(
      nullif(held.expires_at, 'infinity'), (held.times ->> 'keep_until')::timestamptz);
    EXECUTE format($query$
      UPDATE %s.idempotency_keys
      SET expires_at = $3, response_body = $4
      WHERE principal_id = $1 AND key = $2$query$, home)
    USING listed.principal_id, listed.key, greatest(held.expires_at, keep_until),
      held.times || jsonb_build_object('keep_until', keep_until);
    EXECUTE format('SELECT %s.idempotency_keep_redirects($1, $2, $3)', home)
    USING to_regclass(home || '.idempotency_keys'), listed.principal_id, listed.key;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);
  RETURN cases;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_prolong_cases(interval) IS
'Keeps each open case, and the stored redirects that led to it, for at least `ttl` from now. '
'Returns the number of cases, which expire only if `unknown_outcome_ttl` is set. A stored 307 or '
'308 otherwise expires with its ttl, or after a day if that is longer, and a later retry of its '
'URL runs again. Reads the whole table. '
'Example: SELECT idempotency_prolong_cases(''30 days'');';
