-- Finds the finished steps of a request that an attempt has not reached. A refusal of such an
-- attempt says nothing about those steps, which may have charged a card, so it is not stored.

-- Nothing leads from a request's row to its steps, so this reads all keys of the principal. That is
-- why only an attempt that has resumed its request reports the steps that it has reached.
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
  sent_keys uuid[];
  actions text[];
  missed_keys uuid[];
  has_missed boolean;
BEGIN
  -- A step's key is derived from the key that the client has sent, up to 20 redirects earlier.
  EXECUTE format(
    'SELECT array_agg(%s.idempotency_key_in_chain($1, -n)) FROM generate_series(0, 20) AS n', home)
  INTO sent_keys
  USING id;

  -- A step has the fingerprint of its request. The second half can differ between formats.
  EXECUTE format($query$
    SELECT array_agg(key) FILTER (WHERE key = ANY ($3)), array_agg(DISTINCT action)
    FROM %1$s
    WHERE principal_id = $1
    AND (key = ANY ($3) OR substr(request_sha256::bytea, 1, 16) = (
      SELECT substr(request_sha256::bytea, 1, 16) FROM %1$s WHERE principal_id = $1 AND key = $2))
    $query$, keys)
  INTO sent_keys, actions
  USING principal, id, sent_keys;

  -- A step's action ends with a space and the step's name. The route may have been renamed since,
  -- and equal requests share their fingerprint, so only the key tells whether a step is ours.
  EXECUTE format($query$
    SELECT array_agg(%s.idempotency_key(VARIADIC ARRAY[$1::text, sent::text, 'step ' || name]))
    FROM unnest($2) AS sent,
      unnest($3) AS action,
      generate_series(1, length(action)) AS space,
      substr(action, space + 1) AS name
    WHERE substr(action, space, 1) = ' ' AND NOT $4 ? name$query$, home)
  INTO missed_keys
  USING principal, sent_keys, actions, response -> 'steps';

  EXECUTE format($query$
    SELECT EXISTS (
      SELECT FROM %s
      WHERE principal_id = $1 AND key = ANY ($2) AND timestamptz_gt(expires_at, $3))$query$, keys)
  INTO has_missed
  USING principal, missed_keys, (claim ->> 'created_at')::timestamptz;
  RETURN has_missed;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_missed_step(regclass, jsonb, jsonb) IS
'Internal: whether a request has a finished step that is not in the member steps of its response.';
