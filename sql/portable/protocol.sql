-- idempotency_open and idempotency_close in PL/pgSQL. It belongs to portable.sql, and docs/protocol.md describes both.

-- Refuses an argument that is not an object of known members. kinds has the kind of each, as the error names it.
CREATE FUNCTION @extschema@.idempotency_check_members(argument text, object jsonb, kinds jsonb) RETURNS void
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  name text;
  value jsonb;
  kind text;
BEGIN
  IF jsonb_typeof(object) IS DISTINCT FROM 'object' THEN
    RAISE invalid_parameter_value USING MESSAGE = argument || ' must be a JSON object',
      HINT = 'docs/protocol.md lists the members.';
  END IF;
  FOR name, value IN SELECT * FROM jsonb_each(object) LOOP
    kind := CASE jsonb_typeof(value)
      WHEN 'string' THEN 'a string'
      WHEN 'number' THEN 'a number'
      WHEN 'boolean' THEN 'true or false'
      WHEN 'object' THEN 'an object'
      WHEN 'array' THEN CASE WHEN NOT value @? 'strict $[*] ? (@.type() != "string")' THEN 'an array of strings' END
    END;
    IF value = 'null' OR kind = kinds ->> name THEN
      CONTINUE;
    ELSIF kinds ? name THEN
      PERFORM @extschema@.idempotency_refuse_member(argument, name, kinds ->> name);
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = format('%s has the unknown member "%s"', argument, name),
      DETAIL = 'The library may be newer than the functions in this database.',
      HINT = 'Correct the name, or update pg_idempotency in this database.';
  END LOOP;
END
$$;

-- These two always raise an error. They return text, so that they can stand for a value.
CREATE FUNCTION @extschema@.idempotency_refuse_member(argument text, name text, expected text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  RAISE invalid_parameter_value USING MESSAGE = format('the member "%s" of %s must be %s', name, argument, expected),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

CREATE FUNCTION @extschema@.idempotency_miss_member(argument text, name text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  RAISE null_value_not_allowed USING MESSAGE = format('%s needs the member "%s"', argument, name),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

CREATE FUNCTION @extschema@.idempotency_fingerprint_of(name text, digits text) RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
  IF length(digits) = 64 AND btrim(convert_to(digits, 'UTF8'), '0123456789abcdefABCDEF') = '' THEN
    RETURN decode(digits, 'hex');
  END IF;
  RETURN @extschema@.idempotency_refuse_member('request', name, '64 hexadecimal digits');
END
$$;

CREATE FUNCTION @extschema@.idempotency_with_response(step text, response @extschema@.idempotency_http_response)
RETURNS @extschema@.idempotency_next LANGUAGE plpgsql AS $$
BEGIN
  RETURN (step, response.status, response.headers, coalesce(response.binary_body, convert_to(response.body, 'UTF8')), NULL::json);
END
$$;

-- Open.

-- The values of the hidden field as one key. Different ones become a list, which is refused as two headers are.
CREATE FUNCTION @extschema@.idempotency_form_key(fields jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN (SELECT string_agg(DISTINCT field, ', ') FROM jsonb_array_elements_text(nullif(fields, 'null')) AS field WHERE field <> '');
END
$$;

-- Only idempotency_app may call it. It has to check again that the table is ours, without idempotency_own_principals.
CREATE FUNCTION @extschema@.idempotency_add_own_principal(id uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  principals regclass := to_regclass('@extschema@.principals');
BEGIN
  PERFORM FROM pg_class
  WHERE oid = principals AND pg_get_userbyid(relowner) = CURRENT_USER
  AND (EXISTS (SELECT FROM pg_constraint WHERE conrelid = principals AND conname = 'made_by_pg_idempotency')
    OR obj_description(principals, 'pg_class') LIKE 'Who sends requests; idempotency keys %')
  AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = principals AND attnum > 1 AND NOT attisdropped);
  IF NOT FOUND THEN
    RAISE WARNING 'could not add the principal of a request'
      USING DETAIL = 'The table principals and the functions of pg_idempotency have different owners.',
      HINT = 'Run migrations/migrate up as a superuser, or as a member of both roles.';
    RETURN false;
  END IF;
  EXECUTE format('INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING', principals) USING id;
  RETURN true;
EXCEPTION WHEN insufficient_privilege OR integrity_constraint_violation THEN
  RAISE WARNING 'could not add the principal of a request' USING DETAIL = SQLERRM || '.', HINT = 'Insert it before the request.';
  RETURN false;
END
$$;

-- Claims the key of a form after the outcome reuse. If its row is a draft, this request takes its place.
CREATE FUNCTION @extschema@.idempotency_claim_over_draft(principal uuid, id uuid, action text, fingerprint bytea, ttl interval,
  OUT claim @extschema@.idempotency_claim_result, OUT replaced_draft text)
LANGUAGE plpgsql AS $$
DECLARE
  was_draft boolean;
BEGIN
  FOR tries IN 1..100 LOOP -- more than the requests of one form that run at the same time
    SELECT * INTO was_draft, replaced_draft FROM @extschema@.idempotency_take_draft('@extschema@.idempotency_keys', principal, id, fingerprint);
    -- Also without a draft: the first click of a double click may have replaced it just now.
    claim := @extschema@.idempotency_claim(principal, id, action, fingerprint, ttl, NULL, true, id);
    EXIT WHEN claim.outcome <> 'reuse' OR NOT was_draft;
  END LOOP;
END
$$;

-- The next step if the key was not started.
CREATE FUNCTION @extschema@.idempotency_next_after(claim @extschema@.idempotency_claim_result, request jsonb, previous json, principal uuid)
RETURNS @extschema@.idempotency_next LANGUAGE plpgsql AS $$
DECLARE
  location text := request ->> 'location';
  response @extschema@.idempotency_http_response;
  is_added boolean;
BEGIN
  IF claim.outcome = 'unknown_principal' AND request -> 'create_principal' IS DISTINCT FROM 'false' THEN
    IF @extschema@.idempotency_adds_as_owner() THEN
      is_added := @extschema@.idempotency_add_own_principal(principal);
    ELSE
      is_added := @extschema@.idempotency_add_principal(principal);
    END IF;
    IF is_added THEN
      RETURN ('commit_and_again', NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
    END IF;
  END IF;
  -- After a failover, another transaction can have the number of the caller's.
  IF claim.outcome = 'replay' AND claim.created_at = (previous ->> 'created_at')::timestamptz THEN
    IF pg_xact_status((previous ->> 'xid')::xid8) = 'committed' THEN
      response := (claim.response_status, @extschema@.idempotency_headers(claim.response_status, NULL, claim.resource_id, location, false), NULL, NULL);
      RETURN @extschema@.idempotency_with_response('committed', coalesce(@extschema@.idempotency_restore(claim, location, false), response));
    END IF;
  END IF;
  response := @extschema@.idempotency_response(claim, location, request ->> 'correlation_id');
  RETURN @extschema@.idempotency_with_response(CASE WHEN request ->> 'step' IS NOT NULL AND response.status = 200 THEN 'skip' ELSE 'send' END, response);
END
$$;

CREATE FUNCTION @extschema@.idempotency_open(request jsonb, previous json DEFAULT NULL) RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  user_id text := request ->> 'user';
  guest text;
  principal uuid;
  form_key text;
  given_key text;
  key uuid;
  step_key uuid;
  action text;
  fingerprint bytea;
  older bytea[];
  candidate bytea;
  is_labelled boolean;
  over_draft record;
  replaced_draft text;
  claim @extschema@.idempotency_claim_result;
  opened text;
  ignored text;
BEGIN
  -- The usual request has only strings, which one expression can check.
  IF (CASE jsonb_typeof(request) WHEN 'object' THEN request - '{user,key,action,fingerprint,location,correlation_id,tenant,ttl,step}'::text[] = '{}'
    AND NOT request @? 'strict $.* ? (@.type() != "string" && @ != null)' END) IS NOT TRUE
  THEN
    PERFORM @extschema@.idempotency_check_members('request', request, '{"user": "a string", "key": "a string", "action": "a string",
      "fingerprint": "a string", "location": "a string", "correlation_id": "a string", "tenant": "a string", "ttl": "a string", "step": "a string",
      "form_keys": "an array of strings", "older_fingerprints": "an array of strings", "create_principal": "true or false",
      "guest": "true or false", "by_script": "true or false"}');
    form_key := @extschema@.idempotency_form_key(request -> 'form_keys');
    IF request -> 'guest' = 'true' THEN
      guest := coalesce(nullif(user_id, ''), @extschema@.idempotency_miss_member('request', 'user'));
    END IF;
  END IF;
  IF @extschema@.idempotency_is_uuid(user_id) THEN
    principal := user_id::uuid;
  END IF;
  IF guest IS NOT NULL THEN -- visitors come and go, so they share one principal
    principal := @extschema@.idempotency_key(VARIADIC array_remove(ARRAY['guests', request ->> 'tenant'], NULL));
  ELSIF principal IS NULL OR request ->> 'tenant' IS NOT NULL THEN
    user_id := coalesce(principal::text, nullif(user_id, ''), @extschema@.idempotency_miss_member('request', 'user'));
    principal := @extschema@.idempotency_key(VARIADIC array_remove(ARRAY['user', request ->> 'tenant', user_id], NULL));
  END IF;
  ignored := set_config('app.principal', principal::text, true) || @extschema@.idempotency_watch_client();

  -- The hidden field counts more than the header, which some browsers add by themselves.
  given_key := coalesce(form_key, request ->> 'key', '');
  key := @extschema@.idempotency_key_of_header(given_key);
  IF key IS NULL THEN
    RETURN @extschema@.idempotency_with_response('send', @extschema@.idempotency_problem('validation_failed', request ->> 'correlation_id', given_key));
  ELSIF guest IS NOT NULL THEN -- it keeps its time, its version and its variant, for partitions and late retries
    key := overlay(overlay(@extschema@.idempotency_key('guest', guest, key::text)::text
      PLACING left(key::text, 15) FROM 1) PLACING substr(key::text, 20, 1) FROM 20);
  END IF;
  action := coalesce(nullif(request ->> 'action', ''), @extschema@.idempotency_miss_member('request', 'action'));
  fingerprint := @extschema@.idempotency_fingerprint_of('fingerprint',
    coalesce(nullif(request ->> 'fingerprint', ''), @extschema@.idempotency_miss_member('request', 'fingerprint')));
  IF request ?| '{older_fingerprints,step}' THEN
    older := ARRAY(SELECT @extschema@.idempotency_fingerprint_of('older_fingerprints', digits)
      FROM jsonb_array_elements_text(nullif(request -> 'older_fingerprints', 'null')) AS digits);
    IF request ->> 'step' IS NOT NULL THEN
      step_key := @extschema@.idempotency_key(principal::text, key::text, 'step ' || (request ->> 'step'));
      action := action || ' ' || (request ->> 'step');
    END IF;
  END IF;

  is_labelled := step_key IS NULL AND @extschema@.idempotency_could_be_step(key, given_key);
  IF is_labelled THEN
    action := '(header) ' || action;
  END IF;

  FOREACH candidate IN ARRAY fingerprint || older LOOP
    claim := @extschema@.idempotency_claim(principal, coalesce(step_key, key), action, candidate, (request ->> 'ttl')::interval, NULL, true, key);
    EXIT WHEN claim.outcome <> 'reuse';
  END LOOP;
  IF claim.outcome <> 'started' THEN
    IF claim.outcome = 'reuse' AND form_key IS NOT NULL AND step_key IS NULL THEN
      over_draft := @extschema@.idempotency_claim_over_draft(principal, key, action, fingerprint, (request ->> 'ttl')::interval);
      claim := over_draft.claim;
      replaced_draft := over_draft.replaced_draft;
    END IF;
    IF claim.outcome = 'replay' AND (is_labelled OR step_key IS NOT NULL) AND @extschema@.idempotency_is_of_other_kind(
      '@extschema@.idempotency_keys', principal, coalesce(step_key, key), request ->> 'action', step_key IS NOT NULL)
    THEN
      claim.outcome := 'reuse';
    END IF;
    IF claim.outcome <> 'started' THEN
      RETURN @extschema@.idempotency_next_after(claim, request, previous, principal);
    END IF;
  END IF;
  -- xid and created_at tell this claim from every other one.
  opened := format('{"principal_id": "%s", "key": "%s", "xid": "%s", "created_at": %s}', principal, key, pg_current_xact_id(), to_json(claim.created_at));
  IF request ?| '{location,step,form_keys}' OR claim.has_steps THEN
    opened := opened::jsonb || @extschema@.idempotency_passed_on(request, step_key, form_key IS NOT NULL, claim.has_steps, replaced_draft);
  END IF;
  RETURN ('run', NULL, NULL, NULL, opened::json)::@extschema@.idempotency_next;
END
$$;

-- The members that only some claims have. The end of a step needs most, since it binds the key of the request.
CREATE FUNCTION @extschema@.idempotency_passed_on(request jsonb, step_key uuid, is_form boolean, has_steps boolean, replaced_draft text)
RETURNS jsonb LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
  members jsonb := jsonb_build_object('location', request -> 'location', 'is_form', nullif(is_form, false), 'has_steps', has_steps,
    'by_script', nullif(is_form AND request -> 'by_script' = 'true', false), 'replaced_draft', replaced_draft);
BEGIN
  IF step_key IS NOT NULL THEN
    members := members || jsonb_build_object('step_key', step_key, 'action', request -> 'action', 'fingerprint', request -> 'fingerprint',
      'ttl', request -> 'ttl', 'correlation_id', request -> 'correlation_id');
  END IF;
  RETURN jsonb_strip_nulls(members);
END
$$;

-- Close.

-- Binds the key of a request to its fingerprint. That waits until a step ends, since steps can run beside and inside of each other.
-- Returns the response of the request if the step must not commit, or else NULL.
CREATE FUNCTION @extschema@.idempotency_bind_request(principal uuid, id uuid, given jsonb) RETURNS @extschema@.idempotency_http_response
LANGUAGE plpgsql AS $$
DECLARE
  fingerprint bytea := decode(given ->> 'fingerprint', 'hex');
  claim @extschema@.idempotency_claim_result;
BEGIN
  PERFORM FROM @extschema@.idempotency_keys AS k
  WHERE k.principal_id = principal AND k.key = id AND k.response_status = 102 AND k.request_sha256 = fingerprint AND k.expires_at > clock_timestamp();
  IF FOUND THEN
    RETURN NULL;
  END IF;
  claim := @extschema@.idempotency_claim(principal, id, given ->> 'action', fingerprint, (given ->> 'ttl')::interval, NULL, true, id);
  IF claim.outcome = 'reuse' AND given ? 'is_form' THEN
    claim := (@extschema@.idempotency_claim_over_draft(principal, id, given ->> 'action', fingerprint, (given ->> 'ttl')::interval)).claim;
  END IF;
  IF claim.outcome <> 'started' THEN
    RETURN @extschema@.idempotency_response(claim, given ->> 'location', given ->> 'correlation_id');
  END IF;
  PERFORM @extschema@.idempotency_store(principal, id, 102, NULL, NULL);
  RETURN NULL;
END
$$;

-- Whether a savepoint has written since the key was claimed, and was not rolled back. It then holds a lock on its number.
CREATE FUNCTION @extschema@.idempotency_savepoint_has_written(claimed_by xid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid' AND age(transactionid) < age(claimed_by));
END
$$;

-- The next step after a response that is not a success. NULL if it is stored now.
CREATE FUNCTION @extschema@.idempotency_after_error(principal uuid, id uuid, status integer, given jsonb, response jsonb, claim jsonb) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  place tid := @extschema@.idempotency_place(principal, id);
  is_undone boolean := response @> '{"undone": true}';
  sqlstates text[] := ARRAY(SELECT jsonb_array_elements_text(nullif(response -> 'sqlstates', 'null')));
  has_hook boolean := response @> '{"has_effect": true}' AND NOT claim ? 'has_steps'; -- steps stay
  claimed_by xid := (SELECT k.xmin FROM @extschema@.idempotency_keys AS k WHERE k.ctid = place);
  is_not_modified boolean;
  has_written boolean;
BEGIN
  IF sqlstates && '{40001,40P01,55P03}' THEN
    RETURN 'again';
  END IF;
  -- Such a redirect is rolled back, but its client may end at a success.
  IF status / 100 = 3 THEN
    is_not_modified := status = 304 AND NOT is_undone AND NOT @extschema@.idempotency_savepoint_has_written(claimed_by);
    has_written := @extschema@.idempotency_has_run_command(principal, id)
      AND (is_undone OR @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys'));
    -- An UPDATE may have found no row. The last check has written, and so shows whether the handler had a savepoint at all.
    is_not_modified := is_not_modified AND @extschema@.idempotency_savepoint_has_written(claimed_by);
    IF has_hook OR has_written AND NOT is_not_modified THEN
      RAISE SQLSTATE 'IK004' USING MESSAGE = format('status %s after a write is not final', status),
        DETAIL = 'The write or hook would be dropped, although the client may follow the redirect to a success.',
        HINT = 'Redirect with 303 and a Location.';
    END IF;
  END IF;
  -- After a temporary error, a later retry can succeed.
  IF claim ? 'is_form' OR NOT @extschema@.idempotency_is_final_error(status, given, response @> '{"secret": true}')
    OR EXISTS (SELECT FROM unnest(sqlstates) AS code WHERE left(code, 2) IN ('08', '53', '57') OR code IN ('25006', 'IK001'))
  THEN
    RETURN 'send';
  ELSIF NOT is_undone THEN
    RETURN 'undo';
  END IF;
  IF @extschema@.idempotency_savepoint_has_written(claimed_by) THEN
    RAISE SQLSTATE 'IK007' USING MESSAGE = 'the effect of the handler was not rolled back',
      DETAIL = 'The response is an error and has the member "undone", but its savepoint has written.',
      HINT = 'Run ROLLBACK TO SAVEPOINT before you close with "undone".';
  END IF;
  RETURN NULL;
END
$$;

CREATE FUNCTION @extschema@.idempotency_close(claim json, response jsonb, body bytea DEFAULT NULL) RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  opened jsonb := claim::jsonb;
  principal uuid := opened ->> 'principal_id';
  id uuid := coalesce(opened ->> 'step_key', opened ->> 'key');
  status integer;
  given jsonb;
  is_secret boolean;
  resource_id uuid;
  content text;
  step text;
  refusal @extschema@.idempotency_http_response;
  ending @extschema@.idempotency_ending;
  has_effect boolean;
  concerns_drafts boolean;
  ignored text;
BEGIN
  -- The usual response has only these two members, which one expression can check.
  IF (id IS NOT NULL AND principal IS NOT NULL AND jsonb_typeof(response -> 'status') = 'number'
    AND coalesce(jsonb_typeof(response -> 'headers') = 'object', true) AND response - '{status,headers}'::text[] = '{}') IS NOT TRUE
  THEN
    PERFORM @extschema@.idempotency_check_close(opened, response);
    is_secret := response @> '{"secret": true}' AND NOT opened ? 'step_key';
    resource_id := CASE WHEN NOT opened ? 'step_key' THEN response ->> 'resource_id' END;
  END IF;

  IF opened ? 'step_key' THEN
    status := 200;
    given := '{}';
  ELSE
    status := CASE WHEN response ->> 'status' LIKE '___' AND btrim(response ->> 'status', '0123456789') = '' THEN response ->> 'status'
      ELSE @extschema@.idempotency_refuse_member('response', 'status', 'an integer of three digits') END;
    given := @extschema@.idempotency_given_headers(coalesce(nullif(response -> 'headers', 'null'), '{}'));
  END IF;
  IF is_secret THEN -- the library has the true headers
    given := jsonb_strip_nulls(jsonb_build_object('Location', given -> 'Location'));
    body := NULL;
  END IF;

  IF NOT @extschema@.idempotency_succeeds(status, given) THEN
    step := @extschema@.idempotency_after_error(principal, id, status, given, response, opened);
    IF step IS NOT NULL THEN
      RETURN (step, NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
    END IF;
  ELSIF response @> '{"undone": true}' THEN
    PERFORM @extschema@.idempotency_place(principal, id);
    RAISE SQLSTATE 'IK007' USING MESSAGE = 'the handler reports a success, but its effect was rolled back',
      DETAIL = 'A statement of the handler has failed outside of a savepoint of its own.',
      HINT = 'Respond with an error, or run that statement in a savepoint.';
  ELSIF opened ? 'step_key' THEN
    ignored := @extschema@.idempotency_place(principal, id);
    refusal := @extschema@.idempotency_bind_request(principal, (opened ->> 'key')::uuid, opened);
    IF refusal.status IS NOT NULL THEN
      RETURN @extschema@.idempotency_with_response('send', refusal);
    END IF;
  ELSIF opened ? 'is_form' AND NOT opened ? 'has_steps' THEN
    -- idempotency_end looks for the effect of a page or a redirect. That works only once, so it gets this answer if there is one.
    IF opened ? 'replaced_draft' OR status < 300 AND NOT opened ? 'by_script' AND NOT @extschema@.idempotency_is_page(given) THEN
      has_effect := response @> '{"has_effect": true}'
        OR @extschema@.idempotency_has_run_command(principal, id) AND @extschema@.idempotency_may_have_written('@extschema@.idempotency_keys');
    END IF;
    concerns_drafts := has_effect IS NOT NULL OR status < 300 AND opened ? 'by_script';
  END IF;

  BEGIN
    content := convert_from(body, 'UTF8');
  EXCEPTION WHEN data_exception THEN
    NULL; -- it is binary
  END;
  ending := @extschema@.idempotency_end(principal, id, status, nullif(content, ''), CASE WHEN content IS NULL THEN body END, given, is_secret,
    has_effect IS TRUE OR opened ? 'has_steps' OR response @> '{"has_effect": true}', resource_id, opened ->> 'location');
  IF NOT ending.stored THEN
    RETURN ('send', NULL, NULL, NULL, NULL)::@extschema@.idempotency_next;
  ELSIF is_secret AND given ? 'Location' THEN
    ending.headers := ending.headers::jsonb - 'Location';
  END IF;
  IF concerns_drafts THEN
    PERFORM @extschema@.idempotency_end_form('@extschema@.idempotency_keys', principal, id, status, opened ? 'by_script', has_effect IS NOT FALSE,
      opened ->> 'replaced_draft');
  END IF;
  -- A write that follows would commit although the response does not know of it. The end of the savepoint lifts this, so deferred triggers
  -- can still write. Without a savepoint they could not.
  ignored := CASE WHEN ending.is_in_savepoint THEN set_config('transaction_read_only', 'on', true) END;
  RETURN ('commit', status, ending.headers, convert_to(ending.new_body, 'UTF8'), NULL)::@extschema@.idempotency_next;
END
$$;

-- Refuses the arguments of idempotency_close that make no sense.
CREATE FUNCTION @extschema@.idempotency_check_close(claim jsonb, response jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF jsonb_typeof(claim) IS DISTINCT FROM 'object' THEN
    PERFORM @extschema@.idempotency_check_members('claim', claim, '{}');
  END IF;
  PERFORM @extschema@.idempotency_check_members('response', response, '{"status": "a number", "headers": "an object",
    "sqlstates": "an array of strings", "undone": "true or false", "secret": "true or false", "resource_id": "a string",
    "has_effect": "true or false"}');
  IF NOT claim ? 'step_key' AND response ->> 'status' IS NULL THEN
    PERFORM @extschema@.idempotency_miss_member('response', 'status');
  ELSIF NOT claim ? 'step_key' AND NOT @extschema@.idempotency_is_uuid(response ->> 'resource_id') THEN
    PERFORM @extschema@.idempotency_refuse_member('response', 'resource_id', 'a UUID');
  END IF;
  PERFORM @extschema@.idempotency_miss_member('claim', name) FROM unnest(ARRAY['principal_id', 'key']) AS name WHERE claim ->> name IS NULL;
END
$$;

-- They need the privileges of their caller on the table.
GRANT EXECUTE ON FUNCTION @extschema@.idempotency_check_members, @extschema@.idempotency_refuse_member, @extschema@.idempotency_miss_member,
  @extschema@.idempotency_fingerprint_of, @extschema@.idempotency_with_response, @extschema@.idempotency_form_key, @extschema@.idempotency_next_after,
  @extschema@.idempotency_open, @extschema@.idempotency_passed_on, @extschema@.idempotency_bind_request, @extschema@.idempotency_after_error,
  @extschema@.idempotency_claim_over_draft, @extschema@.idempotency_savepoint_has_written, @extschema@.idempotency_close, @extschema@.idempotency_check_close TO PUBLIC;
REVOKE ALL ON FUNCTION @extschema@.idempotency_add_own_principal FROM PUBLIC;
