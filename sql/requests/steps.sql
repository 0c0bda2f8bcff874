-- Finds the finished steps of a request that an attempt has not reached. A refusal of such an
-- attempt says nothing about those steps, which may have charged a card, so it is not stored.

CREATE FUNCTION @extschema@.idempotency_has_missed_step(keys regclass, claim jsonb, response jsonb)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
  home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = keys);
  principal uuid := claim ->> 'principal_id';
  id uuid := claim ->> 'key';
  reached text[] := ARRAY(SELECT jsonb_array_elements_text(response -> 'steps'));
  keys_of_steps text := format($query$
    SELECT ARRAY(
      SELECT %s.idempotency_key(VARIADIC ARRAY[$1::text, sent::text, 'step ' || name])
      FROM unnest($2) AS sent, unnest($3) AS name)$query$, home);
  sent_keys uuid[];
  reached_keys uuid[];
  other_keys uuid[];
  fingerprint bytea;
  first_expiry timestamptz;
  actions text[];
  has_missed boolean;
BEGIN
  IF reached = '{}' THEN
    RETURN true;
  END IF;

  -- A step's key is derived from the key that the client has sent, up to 20 redirects earlier.
  -- A step has the fingerprint of its request, whose second half can differ between formats.
  EXECUTE format(
    'SELECT array_agg(%s.idempotency_key_in_chain($1, -n)) FROM generate_series(0, 20) AS n', home)
  INTO sent_keys
  USING id;
  EXECUTE format($query$
    SELECT array_agg(key), (array_agg(substr(request_sha256::bytea, 1, 16) ORDER BY key <> $3))[1]
    FROM %s
    WHERE principal_id = $1 AND key = ANY ($2)$query$, keys)
  INTO sent_keys, fingerprint
  USING principal, sent_keys, id;
  EXECUTE keys_of_steps INTO reached_keys USING principal, sent_keys, reached;

  -- Nothing leads from a request's row to its steps, so we search the keys of the principal. All
  -- guests share one, so that is too slow for each declined card. If this attempt has begun the
  -- request, only a concurrent retry can have added steps, and we look for those that have followed
  -- our first step. The index on expires_at then spares us the principal's older keys.
  IF NOT response @> '{"resumed": true}' THEN
    EXECUTE format($query$
      SELECT (array_agg(expires_at ORDER BY expires_at))[1] -- min() could read that whole index
      FROM %s
      WHERE principal_id = $1 AND key = ANY ($2)$query$, keys)
    INTO first_expiry
    USING principal, reached_keys;
  END IF;
  EXECUTE format($query$
    SELECT array_agg(DISTINCT action)
    FROM %s
    WHERE principal_id = $1 AND expires_at >= $2 AND substr(request_sha256::bytea, 1, 16) = $3
    $query$, keys)
  INTO actions
  USING principal, coalesce(first_expiry, (claim ->> 'created_at')::timestamptz), fingerprint;

  -- A step's action ends with a space and the step's name. The route may have been renamed since,
  -- and equal requests share their fingerprint, so only the key tells whether a step is ours.
  EXECUTE keys_of_steps INTO other_keys USING principal, sent_keys, ARRAY(
    SELECT substr(action, space + 1)
    FROM unnest(actions) AS action, generate_series(1, length(action)) AS space
    WHERE substr(action, space, 1) = ' '
    EXCEPT
    SELECT unnest(reached));

  -- No retry reaches a step inside of a finished step, whose key it has as its resource_id.
  EXECUTE format($query$
    WITH finished AS MATERIALIZED (
      SELECT key, resource_id
      FROM %s
      WHERE principal_id = $1 AND key = ANY ($2 || $3) AND timestamptz_gt(expires_at, $4))
    SELECT EXISTS (
      SELECT FROM finished AS step
      WHERE key <> ALL ($2)
      AND NOT EXISTS (SELECT FROM finished WHERE key = step.resource_id AND key <> step.key))
    $query$, keys)
  INTO has_missed
  USING principal, reached_keys, other_keys, (claim ->> 'created_at')::timestamptz;
  RETURN has_missed;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_missed_step(regclass, jsonb, jsonb) IS
'Internal: whether a request has a finished step that is not in the member steps of its response.';
