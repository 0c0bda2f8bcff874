-- Settling is safe to repeat and to correct, and no case expires or hides unnoticed.
\a \t
\set VERBOSITY terse
\set user '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION fail(n integer) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', attempt(n, 1), mark(n, 1), end_attempt(1, 500))
$$;
SET idempotency.takeover_after = '1s';
SELECT fail(1), fail(2), attempt(3, 3), mark(3, 3), attempt(4, 4), mark(4, 4), attempt(5, 5), mark(5, 5);
SELECT FROM pg_sleep(1);
CREATE TEMP TABLE checked AS SELECT * FROM idempotency_unknown_outcomes();
PREPARE release AS SELECT idempotency_release_case(principal_id, key, created_at) FROM checked WHERE key = key($1);
PREPARE resolve AS SELECT idempotency_resolve_case(principal_id, key, created_at, 201, $2) FROM checked WHERE key = key($1);
PREPARE reopen AS SELECT idempotency_reopen_case(principal_id, key, created_at) FROM checked WHERE key = key($1);

-- A script that runs again leaves the newer case of a key alone. A missing created_at names no case.
EXECUTE release(1);
SELECT fail(1);
EXECUTE release(1);
EXECUTE resolve(1, '17');
SELECT idempotency_release_case(:user, key(1), NULL), idempotency_resolve_case(:user, key(1), NULL, 204), attempt(1, 2);

-- Only reopening changes a resolved key, which can then be resolved or released.
EXECUTE reopen(2);
EXECUTE resolve(2, '17');
EXECUTE resolve(2, '18');
EXECUTE release(2);
SELECT right(attempt(2, 2), 2), idempotency_reopen_case(:user, key(2), now());
EXECUTE reopen(2);
SELECT attempt(2, 2), action FROM idempotency_unknown_outcomes() WHERE key = key(2);
EXECUTE resolve(2, '18');
SELECT right(attempt(2, 2), 2);
EXECUTE reopen(2);
EXECUTE release(2);
-- A handler's own response cannot be reopened.
SELECT attempt(2, 2), left(end_attempt(2, 201), 6);
SELECT idempotency_reopen_case(principal_id, key, created_at) FROM idempotency_keys WHERE key = key(2);

-- A handler that outlives its release is a new case. A handler that outlives its resolve is reported.
EXECUTE release(3);
SELECT end_attempt(3, 201, '{"marked": true}');
EXECUTE release(3);
EXECUTE resolve(4, '17');
SELECT end_attempt(4, 201, '{"marked": true}'), right(attempt(4, 2), 2);

-- Prolonging concerns only open cases, never shortens one, and survives a late close.
SELECT idempotency_prolong_cases('30 days'), idempotency_prolong_cases('2 days'), end_attempt(5, 500);
SELECT right(key::text, 1), expires_at > now() + interval '29 days' FROM idempotency_keys ORDER BY key;
SELECT try($$SELECT idempotency_prolong_cases('-1 day')$$), left(try('SELECT idempotency_prolong_cases(NULL)'), 5);

-- Under row-level security, the list names the role that sees all cases. A member of both roles can settle them.
BEGIN;
ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY;
CREATE POLICY own_keys ON idempotency_keys TO regress_services
USING (principal_id = nullif(current_setting('app.principal', true), '')::uuid);
CREATE POLICY all_keys ON idempotency_keys FOR SELECT TO regress_workers USING (true);
CREATE ROLE regress_on_call IN ROLE regress_services, regress_workers;
\set VERBOSITY default
SET LOCAL ROLE regress_services;
SELECT count(*) FROM idempotency_unknown_outcomes();
SET LOCAL ROLE regress_on_call;
SELECT idempotency_prolong_cases('60 days');
SELECT idempotency_resolve_case(principal_id, key, created_at, 204), idempotency_reopen_case(principal_id, key, created_at),
  idempotency_release_case(principal_id, key, created_at), current_setting('app.principal') = ''
FROM idempotency_unknown_outcomes();
ROLLBACK;

-- The lookup does not call the retry of an expired key safe.
UPDATE idempotency_keys SET expires_at = now();
SELECT outcome, meaning FROM unnest('{1, 2, 4}'::integer[]) AS n, idempotency_lookup(:user, key(n)::text);

RESET idempotency.takeover_after;
-- It finds an empty tenant in each form that a library passes, for users and guests.
BEGIN;
CREATE TEMP TABLE senders AS
SELECT 10 + row_number() OVER ()::integer AS n, guest, jsonb_build_object('user', '42', 'tenant', tenant, 'guest', guest) AS sender
FROM unnest(ARRAY[idempotency_key('user', '')::text, '', NULL]) AS tenant, unnest('{f, t}'::boolean[]) AS guest;
SELECT count(attempt(n, 1, sender) || attempt(n, 1, sender)) FROM senders;
SELECT outcome, count(*) FROM senders, idempotency_lookup('42', key(n)::text, '', guest) GROUP BY outcome;
ROLLBACK;

DELETE FROM idempotency_keys;
DROP FUNCTION fail;
