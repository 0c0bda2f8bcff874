-- Finds and removes stored secrets. If a route returns a token, and lacks the rule one_time_secret,
-- we store that token with the response, even if the application never stores it.
--
-- idempotency_stored_secrets runs idempotency_search_secrets with the privileges of the table's
-- owner. So idempotency_search_secrets must not call other functions of pg_idempotency, which the
-- schema's owner could replace. Nor may it return anything that comes from a response, or a
-- token from a path.

CREATE FUNCTION @extschema@.idempotency_search_secrets(keys regclass, sample integer)
RETURNS TABLE (action text, reason text, responses bigint)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
  -- We examine only a sample of the responses. The limit per action keeps a busy route from filling
  -- that sample, and the limits on size keep large responses from making this function slow.
  responses_per_action constant integer := 10;
  responses_in_all constant integer := 1000;
  characters_per_response constant integer := 65536;
  stored_bytes_per_response constant integer := 262144;
  table_bytes_to_read constant integer := 64 * 1024 * 1024;
  labels constant text := '^(?:[(](?:settled|header|draft|no effect)[)] )+';
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  -- Such a segment can also be a route's name. A token can consist of words too, so we print only
  -- well-known names.
  a_known_name constant text := '(?:(?:v[0-9](?:[.][0-9]|alpha[0-9]?|beta[0-9]?)|oauth[12]|[23]fa'
    '|3ds|s3|ec2)(?:[_-][a-z]{1,12})?|[A-Za-z_-]*(?:[Tt]oken|secret|Secret|[Cc]redential|[Kk]ey'
    '|[Pp]assword|[Ss]ession)s?)(?:[/ ]|$)';
  a_hidden_segment constant text := '(?!/' || a_known_name || ')' || an_id;
  -- A segment counts as a token if it looks random and is longer than the usual ids. After a name
  -- such as "invitations", 20 characters are enough. A UUID counts as an id.
  a_token constant text := '/[^/ ]*[A-Za-z0-9]{32}'
    '|/(?=[^/ ]*[A-Z])(?=[^/ ]*[a-z])(?=[^/ ]*[0-9])[A-Za-z0-9_.-]{32}'
    '|(?:[Tt]oken|[Kk]ey|secret|passw|invit|reset|confirm|verif)[^/ ]*/'
    '(?![0-9A-Fa-f]{8}-)(?=[^/ ]*[0-9A-Z])[^/ ]{20}';
  secret_name constant text := '(token|secret|passw|passphrase|api.?key|private.?key|credential|jwt'
    '|invit|recovery.?code|backup.?code)';
  -- Maps each reason that we report to a pattern for the text of a response. Case is ignored.
  -- Dollar quotes keep the backslashes independent of standard_conforming_strings.
  signs constant jsonb := jsonb_build_object(
    'a member or header whose name suggests a secret',
      format($re$"[\w-]*%s[\w-]*": *(\[\s*)?"[^"]$re$, secret_name),
    'an element whose name suggests a secret',
      format($re$<[\w:-]*%s[\w-]*(\s[^<>]*[^<>/])?>\s*(<!\[CDATA\[)?[^<\s]{8}$re$, secret_name),
    'a JSON Web Token', $re$eyJ[\w-]{8,}\.[\w-]{8,}\.$re$,
    'a password hash',
      $re$\$(2[aby]|[56y]|argon2|scrypt|bcrypt|pbkdf2)[\w-]*\$|pbkdf2[_:]sha|scrypt:\d$re$,
    'a private key', '-----BEGIN [A-Z ]*PRIVATE KEY',
    'the key of a known service',
      $re$\m([sr]k_(live|test)_|whsec_|gh[pousr]_|xox[bp]-|AKIA)\w{12}$re$,
    'a link with a credential', $re$otpauth://|://[^/\s:"]+:[^/\s@"]+@$re$
      || $re$|[?&](amp;)?[\w-]*(token|signature|secret|key)=[^&"\s]{12}$re$);
  -- A page shows a new key as a whole element, or as the value of an input. We skip hidden inputs,
  -- because every form has one with a CSRF token. Slugs and UUIDs consist of short parts.
  hidden_input constant text := $re$<input\s[^<>]*type=["']?hidden[^<>]*>$re$;
  shown_word constant text := $re$(?:value=["']|>\s*)[\w+=-]{22,}\s*["'<]$re$;
  long_part constant text := '[a-zA-Z0-9]{13}';
  letter_and_digit constant text := '[a-zA-Z][0-9]|[0-9][a-zA-Z]';
  odd_capitals constant text := '[a-z][A-Z]{2}';
  telling_name constant text :=
    $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit|export|backup|config$re$;
  a_file constant text := 'attachment|csv|zip|pdf|octet-stream|spreadsheet';
  -- The reasons for which we report the response in the row k. A negative response_status means
  -- that response_body holds the whole response, with the members "headers" and "body" (or
  -- "base64"). Otherwise response_body is just the JSON body.
  reasons_of_row constant text := format($sql$(
    SELECT array_remove(ARRAY[
        CASE WHEN body IS NULL THEN 'a response that is too large to be read' END,
        CASE WHEN is_whole AND (body ? 'base64' OR concat(body #>> '{headers,Content-Type}',
          body #>> '{headers,Content-Disposition}') ~* %L) THEN 'a file' END,
        CASE WHEN EXISTS (
          SELECT
          FROM regexp_replace(content COLLATE "C", %L, '', 'gi') AS visible,
            regexp_matches(visible, %L, 'g') AS word
          WHERE word[1] ~ %L AND word[1] ~ %L OR word[1] ~ %L)
        THEN 'a random value in HTML or XML' END,
        CASE WHEN regexp_replace(k.action COLLATE "C", %L, '/*', 'g') ~* %L
        THEN 'the name of the action' END], NULL)
      || ARRAY(SELECT key FROM jsonb_each_text(%L) WHERE content COLLATE "C" ~* value)
    FROM (
      SELECT k.response_status < 0 AS is_whole,
        CASE WHEN pg_column_size(k.response_body) <= %s THEN k.response_body END AS body) AS stored,
      left(CASE WHEN is_whole THEN concat(body -> 'headers', body ->> 'body') ELSE body::text END,
        %s) AS content)$sql$,
    a_file, hidden_input, shown_word, letter_and_digit, long_part, odd_capitals, a_hidden_segment,
    telling_name, signs, stored_bytes_per_response, characters_per_response);
  has_response constant text := $sql$state = 'completed' AND response_body IS NOT NULL AND CASE
      WHEN pg_column_size(response_body) > 100 THEN true -- without fetching a large body
      ELSE response_body <> '{"one_time_secret": true}'
    END$sql$;
  table_bytes numeric;
  source text := keys;
  caveat text := 'only these responses were read, and a secret can look like any other value';
  has_body text;
  can_hold_secret text;
  any_response boolean;
  sampled_since timestamptz;
  chosen record;
  actions text[];
  reasons text[];
  found text[];
  read bigint := 0;
BEGIN
  -- Without a table, we return our rules, so that idempotency_remove_secrets needs no copy of them.
  IF keys IS NULL THEN
    RETURN QUERY VALUES ('labels', labels, read), ('an_id', an_id, 0), ('a_token', a_token, 0),
      ('a_hidden_segment', a_hidden_segment, 0), ('reasons_of_row', reasons_of_row, 0);
    RETURN;
  ELSIF (sample > 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'sample must be positive',
      DETAIL = 'It is the number of recent keys among which the function looks.',
      HINT = 'Leave it out to use 20,000.';
  END IF;

  -- Of a large table we search the keys that expire last, which are usually the latest. Random
  -- pages add the routes with a shorter ttl. Both queries below have to see the same pages. Open
  -- cases would always be the last to expire, and have no response.
  SELECT sum(pg_relation_size(oid)) INTO table_bytes
  FROM pg_class
  WHERE oid = keys OR oid IN (SELECT relid FROM pg_partition_tree(keys));
  IF table_bytes > table_bytes_to_read THEN
    source := format($query$(
      WITH last AS (
        SELECT %2$s FROM %1$s WHERE expires_at < 'infinity' ORDER BY expires_at DESC LIMIT $1)
      TABLE last
      UNION ALL
      SELECT %2$s FROM %1$s TABLESAMPLE SYSTEM (%3$s) REPEATABLE (%4$s)
      WHERE expires_at < (SELECT min(expires_at) FROM last)) AS sampled$query$,
      keys,
      'principal_id, key, action, state, response_status, response_body, created_at, expires_at',
      100.0 * table_bytes_to_read / table_bytes, random());
    caveat := caveat
      || '; the table is large, so only random pages and the keys that expire last were searched';
  END IF;

  -- The index on expires_at cannot find the latest keys, because each route can have its own ttl.
  -- So we read the table, and sort only the times, which fit into memory.
  -- Keys without a body or a token, such as messages, would crowd out the responses. If withheld
  -- responses and open cases fill the whole sample, we try again without them.
  FOREACH has_body IN ARRAY ARRAY['response_body IS NOT NULL', has_response] LOOP
    can_hold_secret := format(
      '(%s OR action LIKE %L AND action COLLATE "C" ~ %L AND action COLLATE "C" ~ %L)',
      has_body, '%/' || repeat('_', 20) || '%', '/[^/ ]{20}', a_token); -- the quick tests first
    EXECUTE format($query$
      SELECT min(created_at), bool_or(has_response)
      FROM (
        SELECT created_at, %s AS has_response FROM %s WHERE %s ORDER BY created_at DESC LIMIT $1
      ) AS recent$query$, has_response, source, can_hold_secret)
    INTO sampled_since, any_response
    USING sample;
    EXIT WHEN any_response IS NOT FALSE;
  END LOOP;

  FOR chosen IN EXECUTE format($query$
    WITH recent AS (
      SELECT principal_id, key, action, created_at, abs(response_status) / 100 = 2 AS is_success,
        %s AS has_response
      FROM %s
      WHERE created_at >= $5 AND %s
      ORDER BY created_at DESC
      LIMIT $1
    ), named AS MATERIALIZED (
      SELECT *, action COLLATE "C" ~ $6 AS has_token,
        regexp_replace(regexp_replace(action COLLATE "C", $7, ''), $2, '/*', 'g') AS route
      FROM recent
    ), numbered AS (
      SELECT *, count(*) FILTER (WHERE has_token) OVER (PARTITION BY route) AS tokens,
        row_number() OVER (
          PARTITION BY route ORDER BY has_response DESC, is_success DESC, created_at DESC)
      FROM named
      WHERE has_response OR has_token
    )
    SELECT principal_id, key, route, has_response,
      CASE row_number WHEN 1 THEN tokens::integer ELSE 0 END AS tokens
    FROM numbered
    WHERE row_number <= $3
    ORDER BY row_number
    LIMIT $4$query$, has_response, source, can_hold_secret)
    USING sample, a_hidden_segment, responses_per_action, responses_in_all, sampled_since, a_token,
      labels
  LOOP
    reasons := reasons || array_fill(text 'a token in the path', ARRAY[chosen.tokens]);
    actions := actions || array_fill(chosen.route::text, ARRAY[chosen.tokens]);
    CONTINUE WHEN NOT chosen.has_response;

    EXECUTE format('SELECT %s FROM %s AS k WHERE principal_id = $1 AND key = $2',
      reasons_of_row, keys)
    INTO found
    USING chosen.principal_id, chosen.key;
    CONTINUE WHEN found IS NULL; -- the key has been deleted meanwhile

    read := read + 1;
    reasons := reasons || found;
    actions := actions || array_fill(chosen.route::text, ARRAY[cardinality(found)]);
  END LOOP;

  RETURN QUERY
  SELECT hit.action, hit.reason, count(*)
  FROM unnest(actions, reasons) AS hit (action, reason)
  GROUP BY 1, 2
  ORDER BY hit.action COLLATE "C", hit.reason COLLATE "C";
  RETURN QUERY SELECT NULL, caveat, read;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_search_secrets(regclass, integer) IS
'Internal: the part of idempotency_stored_secrets that both installations share.';

CREATE FUNCTION @extschema@.idempotency_remove_secrets(action text)
RETURNS bigint
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET jit = off
SET enable_nestloop = off -- a loop would read all keys of a principal for each of its keys
AS $$
DECLARE
  home regnamespace := coalesce(
    (SELECT extnamespace FROM pg_extension WHERE extname = 'pg_idempotency'),
    to_regnamespace('@extschema@'));
  keys regclass := home || '.idempotency_keys';
  earlier_principal text := current_setting('app.principal', true);
  rules jsonb; -- the patterns of the search, and its test of a row
  -- These segments cannot be a route's name: a number, hexadecimal digits or a UUID, and a random
  -- text, in which digits and letters, or small letters and capitals, alternate.
  a_sure_id constant text := '(?=/(?:[^A-Za-z/ ]+|[0-9A-Fa-f-]{6,})(?:[/ ]|$)'
    '|/[^/ ]*[0-9][A-Za-z]+[0-9]+[A-Za-z]+[0-9]'
    '|/(?=[^/ ]*[a-z][A-Z][0-9][^/ 0-9])[^/ ]{32})';
  a_percent_sign constant text := '/%(?=[/ ]|$)';
  a_secret_word constant text := $re$token|secret|passw|credential|\mkeys?\M|api.?key|invit$re$;
  route text;
  outline text;
  -- These are SQL expressions about the row k.
  bare text;
  without_ids text;
  fits text;
  has_ids text;
  has_response constant text :=
    $sql$k.state = 'completed' AND k.response_body <> '{"one_time_secret": true}'$sql$;
  has_token text;
  holds_secret text;
  can_change text;

  is_stored boolean;
  is_one_route boolean;
  means_all boolean;
  means_ids boolean := true;
  stored record;
  reasons text[];
  shows_secret boolean;
  flagged_principals uuid[]; -- of the responses that show a secret
  flagged_keys uuid[];
  flagged jsonb; -- the same keys, by principal
  principals uuid[] := '{NULL}'; -- null stands for all principals at once
  principal uuid;
  changed bigint;
  removed bigint := 0;
  remaining bigint;
  spared bigint;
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
  route := regexp_replace(
    regexp_replace(action COLLATE "C", rules ->> 'labels', ''), a_percent_sign, '/*', 'g');
  -- A quick test that spares most rows of other routes the regular expressions.
  outline := '%' || regexp_replace(route COLLATE "C", '[^A-Za-z0-9/ ]+', '%', 'g');
  bare := format($sql$regexp_replace(k.action COLLATE "C", %L, '')$sql$, rules ->> 'labels');
  without_ids := format($sql$regexp_replace(%s, %L, '/*', 'g')$sql$,
    bare, a_sure_id || (rules ->> 'an_id'));
  has_ids := format('%L IN (%s, %s)', route, bare, without_ids);
  fits := format($sql$k.action LIKE %L AND (%s
    OR %L IN (regexp_replace(%4$s, %5$L, '/*', 'g'), regexp_replace(%4$s, %6$L, '/*', 'g')))$sql$,
    outline, has_ids, route, bare, rules ->> 'a_hidden_segment', rules ->> 'an_id');
  has_token := format('k.action COLLATE "C" ~ %L', rules ->> 'a_token');

  EXECUTE format('SELECT count(*) > 0, count(DISTINCT %s) = 1 FROM %s AS k WHERE %s',
    without_ids, keys, fits)
  INTO is_stored, is_one_route;
  IF NOT is_stored THEN
    RAISE WARNING 'no stored key has this action' USING
      HINT = 'Pass an action as it is stored, or as idempotency_stored_secrets prints it.';
  END IF;

  -- A pattern can fit several routes, so we remove the responses that show a secret. But the caller
  -- may know of other secrets. So we also remove those of an action that is given in full, and of
  -- paths with plain ids, unless only the other paths have had secrets. And we remove all, if the
  -- pattern has a "%", names a secret, or fits a single route that the search reports.
  means_all := action COLLATE "C" ~ a_percent_sign OR route COLLATE "C" ~* a_secret_word;
  FOR stored IN EXECUTE format($query$
    SELECT principal_id, key, %s AS has_ids, %s AS has_token, %s AS has_response,
      (response_body = '{"one_time_secret": true}') IS TRUE AS is_withheld
    FROM %s AS k WHERE %s ORDER BY has_ids$query$, has_ids, has_token, has_response, keys, fits)
  LOOP
    EXIT WHEN means_all OR stored.has_ids AND means_ids;
    reasons := NULL;
    IF stored.has_response THEN -- one row at a time, because Citus cannot plan this for all workers
      EXECUTE format('SELECT %s FROM %s AS k WHERE principal_id = $1 AND key = $2',
        rules ->> 'reasons_of_row', keys)
      INTO reasons
      USING stored.principal_id, stored.key;
    END IF;
    reasons := coalesce(reasons, '{}');
    -- The name is no sign, because it is the same for each route that the pattern fits.
    shows_secret := stored.has_token OR array_remove(reasons, 'the name of the action') <> '{}';

    IF stored.has_ids THEN
      means_ids := shows_secret OR stored.is_withheld OR reasons <> '{}';
    ELSE
      means_ids := means_ids AND NOT (shows_secret OR stored.is_withheld);
      means_all := is_one_route AND (shows_secret OR reasons <> '{}');
    END IF;
    IF shows_secret THEN
      flagged_principals := flagged_principals || stored.principal_id;
      flagged_keys := flagged_keys || stored.key;
    END IF;
  END LOOP;
  SELECT jsonb_object_agg(id, its_keys) INTO flagged
  FROM (
    SELECT id, jsonb_object_agg(key, true) AS its_keys
    FROM unnest(flagged_principals, flagged_keys) AS one (id, key)
    GROUP BY id) AS by_principal;

  holds_secret := format(
    '%s AND (%s OR %s AND (%L OR %L AND %s OR $1 -> k.principal_id::text ? k.key::text))',
    fits, has_token, has_response, means_all, means_ids, has_ids);
  -- Three kinds of rows are still needed as they are. A 307 or 308 leads a retry to its own row. An
  -- unfinished request needs its times and the results of its steps. And a request's path has to
  -- match that of its steps, because that keeps a client from reading them (see
  -- sql/requests/labels.sql).
  can_change := format($sql$
    k.state = 'completed' AND abs(k.response_status) NOT IN (@STATUS_IN_STEPS@, 307, 308)
    AND NOT EXISTS (
      SELECT FROM (
        SELECT DISTINCT principal_id, request_sha256, action FROM %1$s
        WHERE ($2 IS NULL OR principal_id = $2)
        AND response_status BETWEEN @STATUS_UNMARKED@ AND @STATUS_IN_STEPS@) AS request
      WHERE request.principal_id = k.principal_id AND request.request_sha256 = k.request_sha256
      AND starts_with(k.action, regexp_replace(request.action, %2$L, '') || ' '))
    AND NOT EXISTS (
      SELECT FROM %1$s AS step
      WHERE step.principal_id = k.principal_id AND step.request_sha256 = k.request_sha256
      AND step.action LIKE %3$L AND step.action COLLATE "C" ~ %4$L
      AND starts_with(step.action, regexp_replace(k.action, %2$L, '') || ' '))$sql$,
    keys, rules ->> 'labels', outline || ' %', rules ->> 'a_token');

  IF row_security_active(keys) THEN
    -- The policy for updates allows only one principal at a time.
    EXECUTE format('SELECT array_agg(DISTINCT principal_id) FROM %s AS k WHERE %s',
      keys, holds_secret)
    INTO principals
    USING flagged;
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
          WHEN action COLLATE "C" ~ $3 THEN regexp_replace(action COLLATE "C", $4, '/*', 'g')
          ELSE action
        END
      WHERE ($2 IS NULL OR principal_id = $2) AND %s AND %s$query$, keys, holds_secret, can_change)
    USING CASE
        WHEN principal IS NULL THEN flagged
        ELSE jsonb_build_object(principal, flagged -> principal::text) -- spares a copy of all keys
      END,
      principal, rules ->> 'a_token', rules ->> 'an_id';
    GET DIAGNOSTICS changed = ROW_COUNT;
    removed := removed + changed;
  END LOOP;
  PERFORM set_config('app.principal', earlier_principal, true);

  EXECUTE format('SELECT count(*) FILTER (WHERE %s), count(*) FROM %s AS k WHERE %s AND (%s OR %s)',
    holds_secret, keys, fits, has_response, has_token)
  INTO remaining, spared
  USING flagged;
  IF spared > remaining THEN
    RAISE WARNING 'kept responses that show no sign of a secret: %', spared - remaining USING
      DETAIL = 'They fit the pattern, but may belong to another route.',
      HINT = 'List the actions in idempotency_keys, and pass each one that you mean in full. '
        'Only if you mean all of them, write "%" for "*".';
  END IF;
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
'Removes the stored responses of an action, as it is stored or as `idempotency_stored_secrets` '
'prints it, and the tokens in its paths. The keys stay used. Returns how many it has changed, and '
'warns if it has skipped any or found none. Example: see docs/packages.md.';
