-- Requests in steps: each step has a key of its own, and the first one binds the key of the request.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
-- A step runs once, and a retry gets its result. Its key is that of format 2.
SELECT open(1, '{"step": "reserve"}'), close('{}', '{"seat":7}');
SELECT open(1, '{"step": "reserve"}');
SELECT action, response_status, key = idempotency_key(:principal, key(1)::text, 'step reserve') FROM idempotency_keys ORDER BY action;
-- A result can be any text, and none is taken for a spent secret.
SELECT open(1, '{"step": "a"}'), close('{}', '"\\u0000"'), open(1, '{"step": "a"}');
SELECT open(1, '{"step": "b"}'), close('{}', '{"one_time_secret": true}'), open(1, '{"step": "b"}');
-- Another request cannot take the key, with a response or with a step of another name, and not with the older functions.
SELECT open(1, '{}', 'by wallet');
BEGIN;
SELECT open(1, '{"step": "reserve in the wallet"}', 'by wallet'), close('{}', '1');
ROLLBACK;
SELECT start(1, 'by wallet'), (idempotency_find_request(:principal, key(1)::text, sha256('by wallet'))).status;
-- The request itself has no response yet, and can finish. If it fails, its key stays bound.
SELECT status IS NULL FROM idempotency_find_request(:principal, key(1)::text);
BEGIN;
SELECT open(1), close('{"status": 503}');
ROLLBACK;
SELECT open(1, '{}', 'by wallet');
-- Its redirect is stored, because the steps are its effect.
SELECT open(1), close('{"status": 303, "headers": {"Location": "/done"}}');
SELECT open(1);
-- No further step commits after a copy of the request has stored the response.
BEGIN;
SELECT open(1, '{"step": "late"}'), close('{}', '1');
ROLLBACK;
-- Code in SQL finishes what a library began.
SELECT open(2, '{"step": "reserve"}'), close('{}', '2');
SELECT (idempotency_begin_request(:principal, key(2)::text, 'x', sha256('x'))).status, (idempotency_end_request(:principal, key(2)::text, 204)).stored;
-- And the other way round.
SELECT outcome, idempotency_complete(:principal, step, 200, '3')
FROM idempotency_key(:principal, key(3)::text, 'step reserve') AS step, idempotency_begin(:principal, step, 'x', sha256('x'));
SELECT open(3, '{"step": "reserve"}');
DELETE FROM idempotency_keys;
-- A client can compute the key of a step. As a header, it neither shows the result of that step nor makes the server skip it.
SET idempotency.key_format = uuid;
CREATE FUNCTION step_key(n integer) RETURNS text LANGUAGE sql AS $$
  SELECT upper(idempotency_key('00000000-0000-7000-8000-000000000001', key(n)::text, 'step debit')::text)
$$;
CREATE FUNCTION open_as_step(n integer, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT open(0, jsonb_build_object('key', step_key(n)) || more)
$$;
CREATE FUNCTION begin_as_step(n integer, action text DEFAULT 'orders.create') RETURNS text LANGUAGE sql AS $$
  SELECT coalesce(status::text, 'run') FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', step_key(n), action, sha256('x'))
$$;
CREATE FUNCTION end_as_step(n integer) RETURNS boolean LANGUAGE sql AS $$
  SELECT stored FROM idempotency_end_request('00000000-0000-7000-8000-000000000001', step_key(n), 200, '"paid"')
$$;
SELECT open(1, '{"step": "debit"}'), close('{}', '"private"');
SELECT open_as_step(1), begin_as_step(1), (idempotency_find_request(:principal, step_key(1))).status;
SELECT open_as_step(2), close('{"status": 200}', '"paid"');
SELECT begin_as_step(3), end_as_step(3);
SELECT open_as_step(4, jsonb_build_object('form_keys', ARRAY[step_key(4)], 'by_script', true)), close('{"status": 200}', '"paid"');
SELECT n, open(n, '{"step": "debit"}') FROM generate_series(2, 4) AS n;
-- Such a header is still a key, since services send derived keys to each other.
SELECT n, open_as_step(n), begin_as_step(n), (idempotency_find_request(:principal, step_key(n))).status FROM generate_series(2, 4) AS n;
-- The same holds where any text is a key.
SET idempotency.key_format = text;
SELECT begin_as_step(5), end_as_step(5), open(5, '{"step": "debit"}');
SELECT begin_as_step(1);
-- A step of format 2 can have the action of its request, and is done too.
SELECT outcome, idempotency_complete(:principal, step_key(6)::uuid, 200, '"paid"')
FROM idempotency_begin(:principal, step_key(6)::uuid, 'orders.create', sha256('x'));
SELECT open(6, '{"step": "debit"}');
-- Other keys leave the action as it is.
SELECT open(7, '{"key": "order-7"}'), close('{"status": 204}');
SELECT action FROM idempotency_keys WHERE key = idempotency_key('order-7');
DROP FUNCTION open_as_step, begin_as_step, end_as_step, step_key;
DELETE FROM idempotency_keys;
