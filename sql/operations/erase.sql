-- Erases what the table of keys holds about one person. Both installations have these functions.
--
-- The functions derive principals and keys as idempotency_open does. They never delete from
-- principals, because that would cascade to the keys of running requests, and maybe to rows of the
-- application.

CREATE FUNCTION @extschema@.idempotency_keys_of_guest(home regnamespace, guest text, headers text[])
RETURNS uuid[]
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  key_format text;
  given uuid[];
  stored uuid[];
BEGIN
  -- A service may use another key_format than this session, so we read the keys in the format text,
  -- which accepts every key.
  EXECUTE format('SELECT %s.idempotency_setting(''key_format''::text)', home) INTO key_format;
  PERFORM set_config('idempotency.key_format', 'text', true);
  EXECUTE format('SELECT ARRAY(SELECT %s.idempotency_key_of_header(unnest($1)))', home)
  INTO given
  USING headers;
  PERFORM set_config('idempotency.key_format', key_format, true);
  IF array_position(given, NULL) IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'keys has a value that is not an idempotency key',
      DETAIL = format('It is element %s.', array_position(given, NULL)),
      HINT = 'Pass each key as the guest has sent it, in the header or in the hidden field.';
  END IF;

  -- The libraries pass the hash of a guest's id. The caller may have the id or the hash, so try
  -- both.
  EXECUTE format($query$
    SELECT array_agg(
      overlay(overlay(hash::text PLACING left(key, 15) FROM 1) PLACING substr(key, 20, 1) FROM 20))
    FROM unnest($1) AS id, unnest($2) AS key,
      %s.idempotency_key(VARIADIC ARRAY['guest', id, key]) AS hash$query$,
    home)
  INTO stored
  USING ARRAY[guest, encode(sha256(convert_to(guest, 'UTF8')), 'hex')], given::text[];
  RETURN stored;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_keys_of_guest(regnamespace, text, text[]) IS
'Internal: the keys under which these headers of a guest can be stored.';

-- Deletes keys, but skips the rows of a request that may still be running, because those rows stop
-- a concurrent retry from repeating the work. Three kinds of rows are skipped:
--
--   a row in progress   stays until its attempt has ended, or until its own takeover_after plus one
--                       day has passed since the claim. Such a row holds no response.
--   the rows of steps   stay while their request is unfinished, until takeover_after
--                       has passed since its latest step began. A request between two steps looks
--                       the same as one that was given up, so we can only go by the time.
--   a 307 or 308        stays with the request that has followed it, because a retry finds that
--                       request only through the redirect. See sql/requests/redirects.sql.
CREATE FUNCTION @extschema@.idempotency_erase_keys(
  home regnamespace, principal uuid, requests uuid[], OUT erased bigint, OUT kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_held text := $sql$(state = 'in_progress' AND response_body -> 'first_status' IS NULL)$sql$;
  is_unfinished text := format('(%s OR response_status = @STATUS_IN_STEPS@)', is_held);
  is_redirect text := $sql$(abs(response_status::integer) IN (307, 308)
    OR response_status = @STATUS_MARKED@
      AND response_body ->> 'first_status' IN ('307', '308')) IS TRUE$sql$;
  -- Steps have not recorded this setting, and neither have all attempts of the formats 4 and 5.
  own_takeover_after text := $sql$CASE state WHEN 'in_progress'
    THEN (response_body ->> 'takeover_seconds')::integer * interval '1s' END$sql$;
  method constant text := '^(?:[(][a-z]+[)] )*(?:POST|PUT|PATCH|DELETE)';
  all_keys uuid[];
  actions text[];
  candidates record;
  steps record;
  -- The parts of a request are its own key and the keys of its steps. These two arrays are
  -- parallel: part_keys[i] is a part of the request whose key is part_requests[i].
  part_requests uuid[];
  part_keys uuid[];
  silent_since timestamptz;
  is_recent boolean; -- null stands for steps of any age
  moment timestamptz := clock_timestamp();
  followed uuid[] := requests;
BEGIN
  EXECUTE format('SELECT %s.idempotency_silent_since()', home) INTO silent_since;

  -- A request that has followed a redirect is stored under a key of its own.
  WHILE followed IS NOT NULL LOOP
    EXECUTE format($query$
      SELECT array_agg(key)
      FROM %s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND %s$query$, home, is_redirect)
    INTO followed
    USING principal, followed;
    EXECUTE format(
      'SELECT array_agg(%s.idempotency_key_in_chain(key, 1)) FROM unnest($1) AS key', home)
    INTO followed
    USING followed;
    requests := requests || followed;
  END LOOP;

  -- List the keys first, and later delete only the listed keys. If a request commits its first step
  -- while this function runs, the key of that step stays, so a retry does not repeat the step.
  IF requests IS NULL THEN
    EXECUTE format($query$
      SELECT coalesce(array_agg(key), '{}'), array_agg(key) FILTER (WHERE %s)
      FROM %s.idempotency_keys
      WHERE principal_id = $1$query$, is_unfinished, home)
    INTO all_keys, requests
    USING principal;
  END IF;
  part_requests := requests;
  part_keys := requests;

  -- Finds the steps of each request. A step's key is a version 8 UUID, hashed from the request's
  -- key and the step's name. A step's action is the request's action, a space and that name. The
  -- action and the name can contain spaces themselves, so we try the text after each space as a
  -- name.
  --
  -- The work grows with the number of actions times the number of requests, so we take the actions
  -- in batches. There can be very many actions, because all guests share one principal. Most
  -- differ only in their path, so we cut that off, unless a request's action is a bare method.
  --
  -- All keys of a user are listed already, so we only need the steps of requests that may be
  -- running. A first pass finds those requests, and tries only the names of recent steps.
  FOREACH is_recent IN ARRAY CASE WHEN all_keys IS NULL THEN '{NULL}' ELSE ARRAY[true, false] END
  LOOP
    FOR actions IN EXECUTE format($query$
      SELECT array_agg(action)
      FROM (
        SELECT row_number() OVER () * $2 / 10000 AS batch, CASE
            WHEN EXISTS (SELECT FROM %1$s.idempotency_keys WHERE principal_id = $1 AND action ~ $3)
            THEN action
            ELSE regexp_replace(action, $4, '')
          END AS action
        FROM %1$s.idempotency_keys
        WHERE principal_id = $1 AND substr(key::text, 15, 1) = '8' AND $2 > 0
        AND ($6 IS NULL OR $6 = (created_at >= $5))
        GROUP BY 2) AS numbered
      GROUP BY batch$query$, home)
      USING principal, cardinality(requests), method || '$', method || ' /[^ ]*', silent_since,
        is_recent
    LOOP
      -- This statement must not read a table. If it did, Citus would run it on a worker, which
      -- lacks the grants on our functions.
      EXECUTE format($query$
        WITH step AS (
          SELECT DISTINCT substr(action, place + 1) AS name
          FROM unnest($3) AS action, generate_series(1, length(action)) AS place
          WHERE substr(action, place, 1) = ' '
        )
        SELECT array_agg(request) AS requests,
          array_agg(%s.idempotency_key(VARIADIC ARRAY[$1::text, request::text, 'step ' || name]))
            AS keys
        FROM unnest($2) AS request, step$query$, home)
      INTO candidates
      USING principal, requests, actions;

      EXECUTE format($query$
        SELECT array_agg(request) AS requests, array_agg(key) AS keys
        FROM unnest($2, $3) AS part (request, key)
        JOIN %s.idempotency_keys USING (key)
        WHERE principal_id = $1 AND key = ANY ($3)$query$, home)
      INTO steps
      USING principal, candidates.requests, candidates.keys;
      part_requests := part_requests || steps.requests;
      part_keys := part_keys || steps.keys;
    END LOOP;
    EXIT WHEN is_recent IS NOT TRUE;

    EXECUTE format($query$
      SELECT array_agg(DISTINCT request)
      FROM unnest($2, $3) AS part (request, key)
      JOIN %s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($3) AND (created_at >= $4 OR %s)$query$, home, is_held)
    INTO requests
    USING principal, part_requests, part_keys, silent_since;
  END LOOP;

  -- ANY in place of a join keeps this statement fast even if the statistics expect few keys.
  EXECUTE format($query$
    WITH running AS (
      SELECT unnest(array_agg(key)) AS key
      FROM unnest($3, $4) AS part (request, key)
      JOIN %1$s.idempotency_keys USING (key)
      WHERE principal_id = $1 AND key = ANY ($4)
      GROUP BY request
      HAVING bool_or(%2$s) AND $5 - max(created_at) < greatest(max(%4$s), $6)
      UNION ALL
      SELECT key
      FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($4) AND %3$s
      AND $5 - created_at < greatest(%4$s, $6) + interval '24 hours'
    ), deleted AS (
      DELETE FROM %1$s.idempotency_keys
      WHERE principal_id = $1 AND key = ANY ($2) AND key NOT IN (TABLE running)
      AND NOT (%3$s AND $5 - created_at < interval '24 hours') -- a retry has just claimed the key
      AND NOT (%5$s AND left(key::text, 24) IN (SELECT left(key::text, 24) FROM running))
      RETURNING key
    )
    SELECT (SELECT count(*) FROM deleted), count(*) - (SELECT count(*) FROM deleted)
    FROM %1$s.idempotency_keys
    WHERE principal_id = $1 AND key = ANY ($2)$query$,
    home, is_unfinished, is_held, own_takeover_after, is_redirect)
  INTO erased, kept
  USING principal, coalesce(all_keys, part_keys), part_requests, part_keys, moment,
    moment - silent_since;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase_keys(regnamespace, uuid, uuid[]) IS
'Internal: deletes the keys of these requests and of their steps, or all keys of the principal if '
'requests is null.';

CREATE FUNCTION @extschema@.idempotency_erase(
  user_id text, tenants text[] DEFAULT NULL, guest boolean DEFAULT false, keys text[] DEFAULT NULL)
RETURNS TABLE (tenant text, principal_id uuid, erased bigint, kept bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  home regnamespace := @home@;
  key_table regclass := home || '.idempotency_keys';
  is_uuid boolean := user_id COLLATE "C" ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';
  requests uuid[];
  parts text[];
  hash_of_empty text;
  form text;
  principal uuid;
  counts record;
  has_policies boolean := row_security_active(key_table);
  earlier_principal text := current_setting('app.principal', true);
BEGIN
  EXECUTE format('SELECT %s.idempotency_refuse_foreign_code($1)', home) USING home;
  IF coalesce(user_id, '') = '' OR guest IS NULL THEN
    RAISE null_value_not_allowed USING
      MESSAGE = CASE WHEN guest IS NULL THEN 'guest must not be null'
        ELSE 'user_id must not be null or empty' END,
      DETAIL = 'These two arguments say whose responses are erased.',
      HINT = 'Pass the members "user" and "guest" as idempotency_open gets them.';
  ELSIF guest AND coalesce(cardinality(keys), 0) = 0 THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'a guest cannot be found without its keys',
      DETAIL = 'The table has only a hash of its id together with each key.',
      HINT = 'Pass the keys that it has sent: keys => ARRAY[...]. Or wait until they expire.';
  ELSIF NOT guest AND keys IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'keys is only for a guest',
      DETAIL = 'The function erases all keys of a user.',
      HINT = 'Leave keys out, or pass guest => true.';
  END IF;

  IF NOT has_table_privilege(key_table, 'DELETE') THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to erase stored responses',
      DETAIL = format('The role %I may not delete from idempotency_keys.', CURRENT_USER),
      HINT = 'Call the function as the role of a service, or pass this role to idempotency_grant.';
  ELSIF has_policies AND NOT (
    -- Under row-level security, we go on only for the table's owner, who could switch the policies
    -- off anyway. We will set app.principal to each principal in turn, and must then see all of its
    -- keys. So this query also requires that no policy is restrictive, and that at least one policy
    -- allows every row or tests only app.principal.
    SELECT coalesce(
      bool_and(polpermissive AND pg_has_role(relowner, 'USAGE'))
        AND bool_or(polcmd = '*' AND (condition = 'true'
          OR condition LIKE '%''app.principal''%' AND condition NOT LIKE '% AND %')),
      false)
    FROM pg_policy
    JOIN pg_class AS c ON c.oid = polrelid, pg_get_expr(polqual, polrelid) AS condition
    WHERE polrelid = key_table
    AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE')))
  THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'row-level security could hide stored responses',
      DETAIL = format('The policies of idempotency_keys apply to the role %I.', CURRENT_USER),
      HINT = 'Call the function as the role of a service that has BYPASSRLS, or that owns '
        'the table. If the policies are forced, one has to show the keys of app.principal.';
  END IF;

  IF guest THEN
    EXECUTE format('SELECT %s.idempotency_keys_of_guest($1, $2, $3)', home)
    INTO requests
    USING home, user_id, keys;
  ELSIF is_uuid THEN
    user_id := user_id::uuid::text;
  END IF;

  IF '' = ANY (tenants) THEN
    EXECUTE format('SELECT %s.idempotency_key(VARIADIC $1)', home)
    INTO hash_of_empty
    USING ARRAY['user', ''];
  END IF;
  FOR tenant IN
    SELECT NULL UNION SELECT unnest(tenants) COLLATE "C" ORDER BY 1 NULLS FIRST
  LOOP
    principal_id := NULL;
    erased := 0;
    kept := 0;
    -- For an empty tenant, a library passes the empty text, a hash, or no tenant.
    FOREACH form IN ARRAY CASE tenant WHEN '' THEN ARRAY['', hash_of_empty] ELSE ARRAY[tenant] END
    LOOP
      parts := CASE WHEN guest THEN ARRAY['guests', form] ELSE ARRAY['user', form, user_id] END;
      IF is_uuid AND NOT guest AND tenant IS NULL THEN
        principal := user_id;
      ELSE
        EXECUTE format('SELECT %s.idempotency_key(VARIADIC $1)', home)
        INTO principal
        USING array_remove(parts, NULL);
      END IF;
      PERFORM set_config('app.principal', principal::text, true) WHERE has_policies;
      EXECUTE format('SELECT * FROM %s.idempotency_erase_keys($1, $2, $3)', home)
      INTO counts
      USING home, principal, requests;
      erased := erased + counts.erased;
      kept := kept + counts.kept;
      -- All guests share one principal. Of a user's two forms, we return the one that had keys.
      IF NOT guest AND (principal_id IS NULL OR counts.erased + counts.kept > 0) THEN
        principal_id := principal;
      END IF;
    END LOOP;
    RETURN NEXT;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true) WHERE has_policies;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_erase(text, text[], boolean, text[]) IS
'Deletes a user''s stored responses, both in `tenants` and without a tenant, so their retries '
'run again. For a guest, pass its id, `guest` and the `keys` that it sent. Returns a row per '
'tenant. Requests that may be running are counted in `kept`, so erase them later: those in steps '
'for `takeover_after`, and those with own commits for a day more. Responses under other tenants '
'or guest keys stay until they expire, and so do other users'' responses that mention the person. '
'The row in `principals` has the id or its hash, so delete it once `kept` is 0, after checking '
'what that cascades to. Under row-level security, a service needs BYPASSRLS for this function. '
'Example: SELECT erased, kept FROM idempotency_erase(''4711'', ARRAY[''acme'']);';
