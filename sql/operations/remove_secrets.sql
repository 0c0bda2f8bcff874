-- Removes the stored responses of a route, and the tokens in its paths, but keeps its keys used.

CREATE FUNCTION @extschema@.idempotency_remove_secrets(action text)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
SET enable_nestloop = off -- a loop would read all keys of a principal for each of its keys
AS $$
DECLARE
  home regnamespace := @home@;
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  rules jsonb; -- the regular expressions of idempotency_search_secrets
  pattern text;
  -- These are SQL conditions about the row k.
  fits text;
  holds_secret text;
  can_change text;

  is_stored boolean;
  principals uuid[] := '{NULL}'; -- null stands for all principals at once
  principal uuid;
  changed bigint;
  removed bigint := 0;
  remaining bigint;
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF row_security_active(keys) THEN
    IF NOT (
      SELECT coalesce(
        bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true'), false)
      FROM pg_policy, unnest(polroles) AS role
      WHERE polrelid = keys AND polcmd IN ('r', '*') AND (role = 0 OR pg_has_role(role, 'USAGE')))
    THEN
      RAISE insufficient_privilege USING
        MESSAGE = 'row-level security can hide stored secrets from this role',
        DETAIL = 'No policy of idempotency_keys shows it the keys of all principals.',
        HINT = 'Use a role with BYPASSRLS, or give this role a policy FOR SELECT USING (true).';
    END IF;
  END IF;

  EXECUTE format('SELECT jsonb_object_agg(action, reason) '
    'FROM %s.idempotency_search_secrets(NULL::regclass, 1)', home)
  INTO rules;
  pattern := regexp_replace(action COLLATE "C", rules ->> 'labels', '');
  IF strpos(pattern, '%') = 0 THEN -- an action, in which "_" is no wildcard
    pattern := regexp_replace(pattern, $re$([_\\])$re$, $re$\\\1$re$, 'g');
  END IF;
  -- The first test is quick, and spares the rows of other routes the regular expression.
  fits := format(
    $sql$k.action LIKE %L AND regexp_replace(k.action COLLATE "C", %L, '') LIKE %L$sql$,
    '%' || pattern, rules ->> 'labels', pattern);

  -- Citus cannot collect a subquery without columns from its workers.
  EXECUTE format('SELECT EXISTS (SELECT 1 FROM %s AS k WHERE %s)', keys, fits) INTO is_stored;
  IF NOT is_stored AND strpos(action, '*') > 0 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'no stored key has this action',
      DETAIL = 'A "*" is not a wildcard here.',
      HINT = 'Write "%" in its place, which stands for any text, as in LIKE.';
  ELSIF NOT is_stored THEN
    RAISE WARNING 'no stored key has this action' USING
      HINT = 'Pass an action as it is stored, or a pattern with "%", as for LIKE.';
  END IF;

  holds_secret := format($sql$%s AND (k.action COLLATE "C" ~ %L
    OR k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}')$sql$,
    fits, rules ->> 'a_token');
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row. An
  -- unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see
  -- sql/requests/labels.sql).
  can_change := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (@STATUS_IN_STEPS@, 307, 308)
    AND NOT EXISTS (
      SELECT FROM (
        SELECT DISTINCT principal_id, request_sha256, action FROM %1$s
        WHERE ($1 IS NULL OR principal_id = $1)
        AND response_status BETWEEN @STATUS_UNMARKED@ AND @STATUS_IN_STEPS@) AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
      AND starts_with(k.action, regexp_replace(request.action, %2$L, '') || ' '))
    AND NOT EXISTS (
      SELECT FROM %1$s AS step
      WHERE step.principal_id = k.principal_id AND step.request_sha256 = k.request_sha256
      AND step.action LIKE %3$L AND step.action COLLATE "C" ~ %4$L
      AND starts_with(step.action, regexp_replace(k.action, %2$L, '') || ' '))$sql$,
    keys, rules ->> 'labels', '%' || pattern || ' %', rules ->> 'a_token');

  IF row_security_active(keys) THEN
    -- The policy for updates allows only one principal at a time.
    EXECUTE format('SELECT array_agg(DISTINCT principal_id) FROM %s AS k WHERE %s',
      keys, holds_secret)
    INTO principals;
  END IF;

  FOREACH principal IN ARRAY coalesce(principals, '{}') LOOP
    PERFORM set_config('app.principal', coalesce(principal::text, earlier_principal), true);
    -- A success gets the placeholder of the rule one_time_secret, which needs a 2xx. An error only
    -- loses its body and headers, because the placeholder would tell the client that it succeeded.
    EXECUTE format($query$
      UPDATE %s AS k
      SET response_status = CASE
          WHEN abs(response_status) / 100 = 3 AND response_body IS NOT NULL THEN 200
          ELSE abs(response_status)
        END,
        response_body = CASE
          WHEN abs(response_status) < 400 AND response_body IS NOT NULL
          THEN jsonb '{"one_time_secret": true}'
        END,
        action = CASE
          WHEN action COLLATE "C" ~ $2 THEN regexp_replace(action COLLATE "C", $3, '/*', 'g')
          ELSE action
        END
      WHERE ($1 IS NULL OR principal_id = $1) AND %s AND %s$query$, keys, holds_secret, can_change)
    USING principal, rules ->> 'a_token', rules ->> 'an_id';
    GET DIAGNOSTICS changed = ROW_COUNT;
    removed := removed + changed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  EXECUTE format('SELECT count(*) FROM %s AS k WHERE %s', keys, holds_secret) INTO remaining;
  IF remaining > 0 THEN
    RAISE WARNING 'keys of this action that may still hold a secret: %', remaining USING
      DETAIL = 'A key is skipped if its request is unfinished, its response is a 307 or 308, its '
        'steps still have a token in their path, or a policy forbids the update.',
      HINT = 'Settle open cases, remove the secrets of the steps, and call this function again.';
  END IF;
  RETURN removed;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_remove_secrets(text) IS
'Removes the stored responses of an action, and the tokens in its paths. An argument with `%` is a '
'pattern for `LIKE`. The keys stay used. Returns how many it has changed, and warns if it has '
'skipped any or found none. Example: see docs/packages.md.';
