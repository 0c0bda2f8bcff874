-- Finds stored secrets. Stage and the SQL functions store plain responses, so a token stays in our
-- table unless its operation marks it as a one-time secret. A path is readable in every row.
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
  a_sealed_body constant text := '/0lLU%'; -- the marker of sql/requests/sealed.sql in base64
  -- The reasons for which we report the response in the row k, or null if it is sealed. A negative
  -- response_status means that response_body holds the whole response, with the members "headers"
  -- and "body" (or "base64"). Otherwise response_body is just the JSON body.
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
        %s) AS content
    WHERE (body ->> 'base64' LIKE %L) IS NOT TRUE)$sql$,
    a_file, hidden_input, shown_word, letter_and_digit, long_part, odd_capitals, a_hidden_segment,
    telling_name, signs, stored_bytes_per_response, characters_per_response, a_sealed_body);
  -- Under a keyed fingerprint, only the response of an operator is readable.
  has_response constant text := $sql$state = 'completed' AND response_body IS NOT NULL AND CASE
      WHEN substr(request_sha256, 1, 4) = decode('ff494b53', 'hex')
        AND NOT starts_with(action, '(settled) ') THEN false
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
    RETURN QUERY VALUES ('labels', labels, read), ('an_id', an_id, 0), ('a_token', a_token, 0);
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
      'principal_id, key, action, request_sha256, state, response_status, response_body, '
        'created_at, expires_at',
      100.0 * table_bytes_to_read / table_bytes, random());
    caveat := caveat
      || '; the table is large, so only random pages and the keys that expire last were searched';
  END IF;

  -- The index on expires_at cannot find the latest keys, because each route can have its own ttl.
  -- So we read the table, and sort only the times, which fit into memory.
  -- Keys without a body or a token, such as messages, would crowd out the responses. If withheld
  -- or sealed responses and open cases fill the whole sample, we try again without them.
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
    CONTINUE WHEN found IS NULL; -- the response is sealed, or has been deleted meanwhile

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
