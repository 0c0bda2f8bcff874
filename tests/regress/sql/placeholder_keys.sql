-- The text that a missing variable turns into is no key, because all requests of that client would share it.
\a \t
CREATE FUNCTION with_key(key text, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', next, status, convert_from(body, 'UTF8')::json #>> '{errors,0,code}')
  FROM idempotency_open(
    request(1) || jsonb_build_object('key', key, 'key_format', 'text', 'attempt', gen_random_uuid()) || more)
$$;
SELECT key, with_key(key), with_key('"' || key || '"'), with_key(key, '{"key_format": "uuid"}'),
  with_key(key, '{"guest": true}'), with_key('', jsonb_build_object('form_keys', ARRAY[key]))
FROM unnest(ARRAY['undefined', 'null', 'None', 'NaN', '[object Object]']) AS key;
SELECT convert_from(body, 'UTF8') FROM idempotency_open(request(1) || '{"key": "undefined"}');
SET idempotency.key_format = text;
SELECT status, body::json #>> '{errors,0,code}'
FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', 'None', 'a', sha256(''));
RESET idempotency.key_format;
SELECT count(*) FROM idempotency_keys;

-- Similar keys are valid.
SELECT key, with_key(key)
FROM unnest(ARRAY['NULL', 'none', 'undefined-1', '" null"', '00000000-0000-0000-0000-000000000000']) AS key;

-- Such a key in a row of format 5 replays until it expires.
INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status, expires_at)
VALUES ('00000000-0000-7000-8000-000000000001', idempotency_key('null'), 'a', sha256('x'), 'completed', 204,
  now() + interval '1 day');
SELECT with_key('null');
UPDATE idempotency_keys SET expires_at = now();
SELECT with_key('null');

DROP FUNCTION with_key;
DELETE FROM idempotency_keys;
