-- Looks for secrets in the stored responses. If a route returns a token, and lacks the rule
-- one_time_secret, we store that token with the response, even if the application never stores it.
--
-- idempotency_stored_secrets runs idempotency_search_secrets with the privileges of the table's
-- owner. So idempotency_search_secrets must not call other functions of pg_idempotency, which the
-- schema's owner could replace. Nor may it return anything that comes from a response.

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
  -- The path in an action can itself contain a token, so we hide each segment that could be an id,
  -- except for a version such as "v1".
  an_id constant text := '/(?!v[0-9]+(?:[/ ]|$))(?:[^/ ]*[0-9][^/ ]*|[^/ ]{20,})';
  -- Maps each reason that we report to a pattern for the text of a response. Case is ignored.
  signs constant jsonb := jsonb_build_object(
    'a member or header whose name suggests a secret',
      '"[\w-]*(token|secret|passw|passphrase|api.?key|private.?key|credential|jwt|invit'
      '|recovery.?code|backup.?code)[\w-]*": *(\[\s*)?"[^"]',
    'a JSON Web Token', 'eyJ[\w-]{8,}\.[\w-]{8,}\.',
    'a password hash',
      '\$(2[aby]|[56y]|argon2|scrypt|bcrypt|pbkdf2)[\w-]*\$|pbkdf2[_:]sha|scrypt:\d',
    'a private key', '-----BEGIN [A-Z ]*PRIVATE KEY',
    'the key of a known service', '\m([sr]k_(live|test)_|whsec_|gh[pousr]_|xox[bp]-|AKIA)\w{12}',
    'a link with a credential',
      'otpauth://|://[^/\s:"]+:[^/\s@"]+@|[?&][\w-]*(token|signature|secret|key)=[^&"\s]{12}');
  telling_name constant text :=
    'token|secret|passw|credential|\mkeys?\M|api.?key|invit|export|backup|config';
  a_file constant text := 'attachment|csv|zip|pdf|octet-stream|spreadsheet';
  chosen record;
  stored record;
  actions text[];
  reasons text[];
  found text[];
  read bigint := 0;
BEGIN
  IF (sample > 0) IS NOT TRUE THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'sample must be positive',
      DETAIL = 'It is the number of recent keys among which the function looks.',
      HINT = 'Leave it out to use 20,000.';
  END IF;

  FOR chosen IN EXECUTE format($query$
    SELECT principal_id, key, route
    FROM (
      SELECT principal_id, key, route,
        row_number() OVER (PARTITION BY route ORDER BY response_status / 100 <> 2, expires_at DESC)
      FROM (
        SELECT principal_id, key, response_status, expires_at, regexp_replace(regexp_replace(
          action COLLATE "C", '^([(](settled|header|draft)[)] )+', ''), $2, '/*', 'g') AS route
        FROM (
          SELECT principal_id, key, action, abs(response_status) AS response_status, expires_at,
            state = 'completed' AND response_body IS NOT NULL AS has_response
          FROM %s
          ORDER BY expires_at DESC
          LIMIT $1) AS recent
        WHERE has_response) AS named) AS numbered
    WHERE row_number <= $3
    ORDER BY row_number
    LIMIT $4$query$, keys)
    USING sample, an_id, responses_per_action, responses_in_all
  LOOP
    -- A negative response_status means that response_body holds the whole response, with the
    -- members "headers" and "body" (or "base64"). Otherwise response_body is just the JSON body.
    EXECUTE format($query$
      SELECT body IS NULL AS is_large, body = '{"one_time_secret": true}' AS is_withheld,
        is_whole AND (body ? 'base64' OR concat(body #>> '{headers,Content-Type}',
          body #>> '{headers,Content-Disposition}') ~* $3) AS is_file,
        left(CASE WHEN is_whole THEN concat(body -> 'headers', body ->> 'body') ELSE body::text END,
          $4) AS content
      FROM (
        SELECT response_status < 0 AS is_whole,
          CASE WHEN pg_column_size(response_body) <= $5 THEN response_body END AS body
        FROM %s
        WHERE principal_id = $1 AND key = $2) AS response$query$, keys)
    INTO stored
    USING chosen.principal_id, chosen.key, a_file, characters_per_response,
      stored_bytes_per_response;
    CONTINUE WHEN stored.is_large IS NULL OR stored.is_withheld;

    read := read + 1;
    found := array_remove(ARRAY[
        CASE WHEN stored.is_large THEN 'a response that is too large to be read' END,
        CASE WHEN stored.is_file THEN 'a file' END,
        CASE WHEN chosen.route ~* telling_name THEN 'the name of the action' END], NULL)
      || ARRAY(SELECT key FROM jsonb_each_text(signs) WHERE stored.content COLLATE "C" ~* value);
    reasons := reasons || found;
    actions := actions || array_fill(chosen.route::text, ARRAY[cardinality(found)]);
  END LOOP;

  RETURN QUERY
  SELECT hit.action, hit.reason, count(*)
  FROM unnest(actions, reasons) AS hit (action, reason)
  GROUP BY 1, 2
  ORDER BY hit.action COLLATE "C", hit.reason COLLATE "C";
  RETURN QUERY
  SELECT NULL, 'only these responses were read, and a secret can look like any other value', read;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_search_secrets IS
'Internal: the part of idempotency_stored_secrets that both installations share.';

-- It is safe to let every role call this function, because it runs with the caller's privileges, so
-- the caller still needs access to idempotency_keys.
GRANT EXECUTE ON FUNCTION @extschema@.idempotency_search_secrets TO PUBLIC;
