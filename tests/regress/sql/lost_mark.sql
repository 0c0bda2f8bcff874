-- A library has seen the mark of its attempt commit, and then a crash or a failover has lost that commit.
\a \t
SET client_min_messages = error;
\set marked '''{"marked": true}'''
\set single '''{"marked": true, "single_commit": true}'''

-- The reply of close, that of a repeated close, and what a retry gets. The crash loses nothing, the mark, or the claim too.
CREATE FUNCTION outcome(lost text, status integer, more jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  replies text[];
BEGIN
  PERFORM attempt(1, 11);
  PERFORM mark(1, 11) WHERE lost = 'nothing';
  DELETE FROM idempotency_keys WHERE lost = 'claim';
  replies := ARRAY[end_attempt(11, status, more), end_attempt(11, status, more), attempt(1, 12)];
  DELETE FROM idempotency_keys;
  RETURN string_agg(split_part(reply, ' {', 1), ', ') FROM unnest(replies) AS reply;
END
$$;
SELECT lost, status, more, outcome(lost, status, more::jsonb)
FROM unnest('{nothing, mark, claim}'::text[]) AS lost, (VALUES
  (201, :single), (402, :single), (429, :single), (500, :single),
  (201, :marked), (402, :marked), (429, :marked), (500, :marked),
  (201, '{"marked": true, "single_commit": true, "has_effect": true}'),
  (201, '{"marked": true, "incomplete": true}'),
  (503, '{"marked": true, "temporary": true}')
) AS responses (status, more)
ORDER BY lost DESC;

-- A key that is put back is like any other unknown outcome. It has its request and its ttl, and the operator can release it.
SELECT attempt(2, 21, '{"ttl": "30 days", "correlation_id": "c"}');
DELETE FROM idempotency_keys;
RESET client_min_messages;
SELECT next, convert_from(body, 'UTF8')::jsonb - 'detail'
FROM idempotency_close(current_setting('test.claim')::json, '{"status": 201, "marked": true}');
SET client_min_messages = error;
SELECT key, action, first_status FROM idempotency_unknown_outcomes();
SELECT expires_at, (response_body ->> 'expires_at')::timestamptz - created_at FROM idempotency_keys;
SELECT attempt(2, 22, word => 'y'), open(2), try($$SELECT mark(2, 21)$$) LIKE 'IK008%';
SELECT idempotency_release('00000000-0000-7000-8000-000000000001', key(2)), attempt(2, 22);

-- A retry has come first. It is stopped if it has not written yet, and otherwise its response counts.
CREATE FUNCTION lose_and_retry(n integer) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  PERFORM attempt(n, 1);
  DELETE FROM idempotency_keys;
  RETURN attempt(n, 2);
END
$$;
SELECT lose_and_retry(3), end_attempt(1, 201, :marked), try($$SELECT mark(3, 2)$$) LIKE 'IK008%', attempt(3, 3);
SELECT lose_and_retry(4), end_attempt(1, 201, :single), mark(4, 2), end_attempt(1, 201, :marked), end_attempt(2, 200), attempt(4, 3);

-- A form that is free again has its draft back.
SELECT attempt(5, 1, jsonb_build_object('form_keys', ARRAY[key(5)], 'by_script', true), 'autosave'), mark(5, 1), end_attempt(1, 200);
SELECT attempt(5, 2, jsonb_build_object('form_keys', ARRAY[key(5)]), 'submit'), end_attempt(2, 201, :single);
SELECT action FROM idempotency_keys WHERE key = key(5);

-- The principal is gone too. Only a handler that did more than one commit can have deleted it, and only if its claim has committed.
\set user '''{"user": "00000000-0000-7000-8000-000000000003"}'''
INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000003');
SELECT attempt(6, 1, :user);
DELETE FROM principals WHERE id = '00000000-0000-7000-8000-000000000003';
SELECT end_attempt(1, 201, :marked), end_attempt(1, 201, :single);
SELECT next, status
FROM idempotency_close((current_setting('test.claim_1')::jsonb || '{"xid": "1000000000000"}')::json, '{"status": 201, "marked": true}');

-- One transaction has no mark.
SELECT try($$SELECT open(8), close('{"status": 200, "marked": true}')$$);
DROP FUNCTION outcome, lose_and_retry;
DELETE FROM idempotency_keys;
