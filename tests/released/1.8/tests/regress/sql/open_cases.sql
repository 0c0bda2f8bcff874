-- Which requests become open cases, and what the cleanup does with an expired case.
\a \t
\set VERBOSITY terse
-- A 408 after a write is an unknown outcome.
SELECT attempt(1, 1), mark(1, 1), end_attempt(1, 408), attempt(1, 2);

-- No session can shorten a request's own takeover_after.
SET idempotency.takeover_after = '1 hour';
SELECT attempt(2, 1), mark(2, 1), age(2);
RESET idempotency.takeover_after;
SELECT outcome, idempotency_release(principal_id, stored_key), attempt(2, 2)
FROM idempotency_lookup('00000000-0000-7000-8000-000000000001', key(2)::text);
SELECT cases FROM idempotency_open_cases();

-- The cleanup warns if it deletes a case.
SET client_min_messages = warning;
UPDATE idempotency_keys SET expires_at = now() - interval '1 week' WHERE key = key(1);
CALL idempotency_cleanup();
DELETE FROM idempotency_keys;
