-- Requests in steps: each step has a key of its own, and the first one binds the key of the request.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
-- A step runs once, and a retry gets its result. Its key is that of version 1.2.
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
-- A library of version 1.2 finishes what a newer one began.
SELECT open(2, '{"step": "reserve"}'), close('{}', '2');
SELECT (idempotency_begin_request(:principal, key(2)::text, 'x', sha256('x'))).status, (idempotency_end_request(:principal, key(2)::text, 204)).stored;
-- And the other way round.
SELECT outcome, idempotency_complete(:principal, step, 200, '3')
FROM idempotency_key(:principal, key(3)::text, 'step reserve') AS step, idempotency_begin(:principal, step, 'x', sha256('x'));
SELECT open(3, '{"step": "reserve"}');
DELETE FROM idempotency_keys;
