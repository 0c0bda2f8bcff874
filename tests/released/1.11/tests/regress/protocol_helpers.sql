-- Short names for idempotency_open and idempotency_close. The session remembers the last claim, as a library does.
CREATE FUNCTION request(n integer, word text DEFAULT 'x') RETURNS jsonb LANGUAGE sql AS $$
  SELECT jsonb_build_object('user', '00000000-0000-7000-8000-000000000001', 'key', key(n), 'action', 'orders.create',
    'fingerprint', encode(sha256(word::bytea), 'hex'))
$$;

-- A row of either function in one line. Of our problems it shows only the code.
CREATE FUNCTION shown(next text, status integer, headers json, body bytea) RETURNS text LANGUAGE sql AS $$
  SELECT CASE WHEN position('"type":"about:blank"' IN body) > 0
    THEN concat_ws(' ', next, status, convert_from(body, 'UTF8')::json ->> 'code')
    ELSE concat_ws(' ', next, status, headers::jsonb - 'Cache-Control', encode(body, 'escape')) END
$$;

CREATE FUNCTION open(request jsonb, previous json DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result record := idempotency_open(request, previous);
BEGIN
  PERFORM set_config('test.claim', result.claim::text, false) WHERE result.claim IS NOT NULL;
  RETURN shown(result.next, result.status, result.headers, result.body);
END
$$;

CREATE FUNCTION open(n integer, more jsonb DEFAULT '{}', word text DEFAULT 'x') RETURNS text LANGUAGE sql AS $$
  SELECT open(request(n, word) || more)
$$;

CREATE FUNCTION close(response jsonb, body bytea DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
  SELECT shown(next, status, headers, body) FROM idempotency_close(current_setting('test.claim')::json, $1, $2)
$$;

-- These need no braces, which the specs of the isolation tests cannot have.
CREATE FUNCTION open_step(name text, word text DEFAULT 'x') RETURNS text LANGUAGE sql AS $$
  SELECT open(1, jsonb_build_object('step', name), word)
$$;

CREATE FUNCTION close_with(status integer) RETURNS text LANGUAGE sql AS $$
  SELECT close(jsonb_build_object('status', status, 'undone', status >= 400), '"done"')
$$;

-- Own commits. Attempts have numbers too, and the session remembers the claim of each.
CREATE FUNCTION attempt(n integer, number integer, more jsonb DEFAULT '{}', word text DEFAULT 'x') RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result text := open(n, jsonb_build_object('attempt', key(number)) || more, word);
BEGIN
  PERFORM set_config('test.claim_' || number, current_setting('test.claim'), false) WHERE result = 'run';
  RETURN result;
END
$$;

CREATE FUNCTION mark(n integer, number integer, always boolean DEFAULT true) RETURNS text LANGUAGE sql AS $$
  SELECT CASE WHEN idempotency_mark('00000000-0000-7000-8000-000000000001', key(n), key(number), always) THEN 'marked' ELSE 'no write' END
$$;

CREATE FUNCTION end_attempt(number integer, status integer, more jsonb DEFAULT '{}', body bytea DEFAULT '"done"') RETURNS text LANGUAGE sql AS $$
  SELECT shown(next, status, headers, body)
  FROM idempotency_close(current_setting('test.claim_' || number)::json, jsonb_build_object('status', $2) || more, $4)
$$;

-- As if the attempt had been silent for longer than idempotency.takeover_after.
CREATE FUNCTION age(n integer) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  began timestamptz := (SELECT created_at FROM idempotency_keys WHERE key = key(n));
BEGIN
  UPDATE idempotency_keys SET created_at = began - interval '6 minutes' WHERE key = key(n);
  RETURN CASE WHEN FOUND THEN 'silent' END;
END
$$;
