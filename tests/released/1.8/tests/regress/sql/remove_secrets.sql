-- Removing a stored secret keeps its key, so a retry gets a 409 and does not run again.
\a \t
\set route '''{"action": "POST /users/7/tokens"}'''
SELECT open(1, :route), left(close('{"status": 201}', '{"access_token": "abc"}'), 10);
SELECT open(2), left(close_with(201), 10);
SELECT action, idempotency_remove_secrets(action)
FROM idempotency_stored_secrets() WHERE action IS NOT NULL GROUP BY action;
SELECT idempotency_remove_secrets('POST /users/*/tokens'), open(1, :route), left(open(2), 8);
SELECT count(*) FROM idempotency_keys WHERE response_body::text LIKE '%abc%';
DELETE FROM idempotency_keys;
