-- idempotency_unfinished_requests lists the requests in steps that have no response, and idempotency_unfinished_stats counts the old ones.
\a \t
\set list 'SELECT right(key::text, 2), action, finished_steps, age BETWEEN ''0'' AND ''1 hour'', expires_at > now() FROM idempotency_unfinished_requests()'
\set count 'SELECT requests, oldest_age BETWEEN ''10 minutes'' AND ''1 hour'', first_expiry > now() FROM idempotency_unfinished_stats()'
-- Equal requests with different keys keep their steps apart. The steps are in the order in which they ran.
SELECT open(1, '{"step": "reserve"}'), close('{}', '1');
SELECT open(1, '{"step": "charge item 2"}'), close('{}', '2');
SELECT open(2, '{"step": "reserve"}'), close('{}', '1');
SELECT open(3), close('{"status": 201}', '{}');
:list;
-- Only those that are older than takeover_after count.
:count;
UPDATE idempotency_keys SET created_at = created_at - interval '10 minutes' WHERE key = key(1);
:count;
-- A retry that finishes the request takes it from the list.
SELECT open(1), close('{"status": 201}', '{}');
:list;
:count;
TRUNCATE idempotency_keys;
-- A request that has followed a stored 307 has another key than its steps were derived from.
SELECT open(4, jsonb_build_object('action', 'POST /old', 'attempt', key(4), 'mark_first', true), 'old'),
  close('{"status": 307, "headers": {"Location": "/new"}}');
SELECT open(4, '{"action": "POST /new", "step": "reserve"}', 'new'), close('{}', '1');
:list;
TRUNCATE idempotency_keys;
