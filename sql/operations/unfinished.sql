-- Lists and counts the requests in steps that have finished a step, but have no response yet. A
-- retry can finish such a request, so it is no open case. But if no retry comes, its card may be
-- charged without a payment to show for it.

CREATE FUNCTION @extschema@.idempotency_unfinished_requests()
RETURNS TABLE (
  principal_id uuid, key uuid, action text, age interval, finished_steps text[],
  expires_at timestamptz)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_nestloop = off -- statistics from before an outage expect hardly any such requests
SET jit = off
AS $$
DECLARE
  home regnamespace := @home@;
  keys regclass := home || '.idempotency_keys';
BEGIN
  EXECUTE format('SELECT %s.idempotency_warn_of_hidden_keys($1, $2)', home)
  USING keys, text 'unfinished requests';

  -- A step has the fingerprint of its request, and that request's action before its own name. Equal
  -- requests with different keys share both, so only the step's key tells whose it is. That key is
  -- derived from the one that the client has sent, which can be up to 20 redirects earlier.
  -- MATERIALIZED keeps our functions on this server, because a worker of Citus may not have them.
  RETURN QUERY EXECUTE format($query$
    WITH request AS MATERIALIZED (
      SELECT principal_id, key, regexp_replace(action, '^[(]header[)] ', '') AS action,
        request_sha256, created_at, expires_at
      FROM %1$s
      WHERE state = 'completed' AND response_status = @STATUS_IN_STEPS@
    ), step AS MATERIALIZED (
      SELECT principal_id, key, action, request_sha256, created_at
      FROM %1$s
      WHERE (principal_id, request_sha256) IN (SELECT principal_id, request_sha256 FROM request)
    ), earlier AS MATERIALIZED (
      SELECT principal_id, key AS request_key, %2$s.idempotency_key_in_chain(key, -redirects) AS key
      FROM request, generate_series(0, 20) AS redirects
    ), sent AS MATERIALIZED (
      SELECT principal_id, request_key AS key, earlier.key AS sent_key
      FROM earlier
      JOIN %1$s USING (principal_id, key)
    ), possible AS MATERIALIZED (
      SELECT principal_id, key AS request_key, name, %2$s.idempotency_key(
        VARIADIC ARRAY[principal_id::text, sent_key::text, 'step ' || name]) AS key
      FROM request
      JOIN sent USING (principal_id, key)
      JOIN (SELECT DISTINCT principal_id, request_sha256, action FROM step) AS named
        USING (principal_id, request_sha256),
        substr(named.action, length(request.action) + 2) AS name
      WHERE starts_with(named.action, request.action || ' ')
    ), finished AS (
      SELECT principal_id, request_key AS key, array_agg(name ORDER BY created_at, name) AS steps
      FROM possible
      JOIN step USING (principal_id, key)
      GROUP BY principal_id, request_key)
    SELECT principal_id, key, action, $1 - created_at, coalesce(steps, '{}'), expires_at
    FROM request
    LEFT JOIN finished USING (principal_id, key)
    ORDER BY created_at, key$query$, keys, home)
  USING clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_unfinished_requests() IS
'Lists the requests in steps that have finished a step but have no response, the oldest first. '
'Young ones may still be running. They expire like other keys. Reads the whole table. '
'Example: SELECT key, age, finished_steps FROM idempotency_unfinished_requests();';

-- idempotency_unfinished_stats runs this function with the privileges of the table's owner. So this
-- function must not call other functions of pg_idempotency, which the schema's owner could replace.
CREATE FUNCTION @extschema@.idempotency_count_unfinished(keys regclass, silent_since timestamptz)
RETURNS TABLE (requests bigint, oldest_age interval, first_expiry timestamptz)
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
BEGIN
  RETURN QUERY EXECUTE format($query$
    SELECT count(*), $2 - min(created_at), min(expires_at)
    FROM %s
    WHERE state = 'completed' AND response_status = @STATUS_IN_STEPS@ AND created_at <= $1$query$,
    keys)
  USING silent_since, clock_timestamp();
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_count_unfinished(regclass, timestamptz) IS
'Internal: the part of idempotency_unfinished_stats that both installations share.';
