-- An operator settles a key whose outcome is unknown, and such a key stays for idempotency.unknown_outcome_ttl.
\a \t
\set user '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION fail(n integer, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT attempt(n, 1, more), mark(n, 1), end_attempt(1, 500);
  SELECT attempt(n, 2);
$$;
CREATE FUNCTION resolve(n integer, status integer DEFAULT 200, body jsonb DEFAULT NULL, headers jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
  SELECT 'resolved' FROM idempotency_resolve('00000000-0000-7000-8000-000000000001', key(n), status, body, headers)
$$;

-- Each way to retry gets the response, and another request does not.
SELECT fail(1), resolve(1, 201, '{"id": "00000000-0000-7000-8000-00000000000a"}');
SELECT attempt(1, 2, '{"location": "/orders/{resource_id}"}');
SELECT open(1), start(1), attempt(1, 2, word => 'y');
SELECT status, body FROM idempotency_begin_request(:user, key(1)::text, 'orders.create', sha256('x'));
SELECT fail(2), resolve(2, 303, headers => '{"location": "/orders/7"}'), attempt(2, 2);
SELECT fail(3), resolve(3, 200, '"<p>Paid"', '{"content-type": "text/html"}'), attempt(3, 2);
SELECT fail(4), resolve(4, 402, '{"code": "declined"}', '{"etag": "1"}'), attempt(4, 2);
SELECT fail(5), resolve(5, 204), attempt(5, 2);
SELECT fail(6), resolve(6, 201, '{"one_time_secret": true}'), attempt(6, 2);
-- A key that a step could have is still taken for that of a client.
SELECT jsonb_build_object('key', idempotency_key('a'), 'key_format', 'uuid') AS like_a_step \gset
SELECT attempt(7, 1, :'like_a_step'), end_attempt(1, 500, '{"has_effect": true}'), idempotency_resolve(:user, idempotency_key('a'), 200), attempt(7, 2, :'like_a_step');
DELETE FROM idempotency_keys WHERE key <> key(1);

-- Any other key is refused, and so is a response that no retry should get.
SELECT attempt(2, 1), mark(2, 1), attempt(3, 1), end_attempt(1, 500), attempt(4, 1), age(4), attempt(5, 1), mark(5, 1), end_attempt(1, 200, '{"incomplete": true}');
SELECT start(6), finish(6), open(7, '{"step": "charge"}'), close_with(200) LIKE 'commit%';
SELECT n, try(format('SELECT resolve(%s)', n)) FROM generate_series(1, 8) AS n;
SELECT fail(8);
SELECT arguments, try(format('SELECT resolve(8, %s)', arguments)) FROM unnest(ARRAY[
  'NULL', '500', '429', '303', '102', $$204, '1'$$, $$200, NULL, '[]'$$, $$200, NULL, '{"Set-Cookie": "a=b"}'$$, $$200, NULL, '{"A": 1}'$$,
  $$200, NULL, '{"A": "1\r\nB: 2"}'$$, $$200, NULL, '{"A b": "1"}'$$]) AS arguments;
DELETE FROM idempotency_keys;

-- The first attempt turns out to be alive. Its client is told to retry, and so gets the operator's response too.
SELECT attempt(1, 1), mark(1, 1), age(1);
SELECT set_config('test.claim_1', jsonb_set(current_setting('test.claim_1')::jsonb, '{created_at}', to_jsonb(created_at))::text, false) <> '' FROM idempotency_keys;
SELECT resolve(1, 402, '"refunded"');
SELECT status, end_attempt(1, status, '{"marked": true}'), attempt(1, 2) FROM unnest('{201, 429, 500}'::integer[]) AS status;
SELECT idempotency_release(:user, key(1));
DELETE FROM idempotency_keys;

-- An open case outlives its ttl, the cleanup and a weekend. Other keys do not.
CREATE FUNCTION let_pass(duration interval) RETURNS void LANGUAGE sql AS $$
  UPDATE idempotency_keys SET created_at = created_at - duration, expires_at = expires_at - duration
$$;
SET idempotency.unknown_outcome_ttl = '1 day';
SELECT fail(1);
SET idempotency.unknown_outcome_ttl = '30 days';
SELECT fail(2), attempt(3, 1), mark(3, 1), attempt(4, 1), mark(4, 1), end_attempt(1, 201) LIKE 'stored%';
SELECT attempt(5, 1), mark(5, 1), end_attempt(1, 200, '{"incomplete": true}'), attempt(6, 1), end_attempt(1, 500), attempt(7, 1), end_attempt(1, 500), mark(7, 1);
SET client_min_messages = error;
SELECT attempt(8, 1), end_attempt(1, 201, '{"marked": true}');
SELECT let_pass('29 days');
CALL idempotency_cleanup();
RESET client_min_messages;
SELECT n, attempt(n, 2) FROM generate_series(1, 8) AS n;
SELECT count(*) FROM idempotency_keys WHERE created_at < now() - interval '1 day';
-- Erasing the user removes them, and keeps only the attempts that have just begun.
SELECT erased, kept FROM idempotency_erase(:user);
DELETE FROM idempotency_keys;
-- A settled key stays for at least another ttl.
RESET idempotency.unknown_outcome_ttl;
SELECT fail(1, '{"ttl": "3 days"}');
UPDATE idempotency_keys SET expires_at = now() + interval '1 minute';
SELECT resolve(1);
SELECT expires_at > now() + interval '71 hours' FROM idempotency_keys;
SELECT try($$SELECT set_config('idempotency.unknown_outcome_ttl', '23 hours', true), idempotency_setting('unknown_outcome_ttl')$$) LIKE '22023%at least one day%';

DELETE FROM idempotency_keys;
DROP FUNCTION fail, resolve, let_pass;
