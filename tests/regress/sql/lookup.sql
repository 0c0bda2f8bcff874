-- idempotency_lookup finds a request from what a support ticket has, and idempotency_open_cases counts the unknown outcomes.
\a \t
SET jit = off; -- earlier tests leave a large table, so PostgreSQL would compile the statements of each loop
CREATE TEMP TABLE principals_before AS TABLE principals;
\set user '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION ticket(n integer) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' | ', outcome, action, status, resource_id, meaning) FROM idempotency_lookup('00000000-0000-7000-8000-000000000001', key(n)::text)
$$;

-- Each kind of id with each kind of key, as a service with its own key_format stores them. The database's format is uuidv7.
CREATE FUNCTION is_found(sender jsonb, user_id text, header text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  request jsonb := request(1) || sender || jsonb_build_object('key', header, 'key_format', 'text');
BEGIN
  DELETE FROM idempotency_keys;
  IF open(request) = 'commit_and_again' THEN
    PERFORM open(request);
  END IF;
  PERFORM close_with(201);
  RETURN (
    SELECT (outcome, found.action, status, found.principal_id, stored_key, found.created_at) = ('completed', 'orders.create', 201, k.principal_id, k.key, k.created_at)
    FROM idempotency_keys AS k, idempotency_lookup(user_id, header, sender ->> 'tenant', sender ? 'guest') AS found);
END
$$;
SELECT sender, user_id, bool_and(is_found(sender::jsonb, user_id, header) IS TRUE)
FROM (VALUES
  ('{"user": "42"}', '42'), ('{"user": "zoë"}', 'zoë'), ('{"user": "42", "tenant": "acme"}', '42'),
  ('{"user": "0a000000-0000-7000-8000-000000000001"}', '0A000000-0000-7000-8000-000000000001'),
  ('{"user": "0A000000-0000-7000-8000-000000000001", "tenant": "acme"}', '0a000000-0000-7000-8000-000000000001'),
  (jsonb_build_object('user', idempotency_key('user', key(9)::text))::text, key(9)::text),
  (jsonb_build_object('guest', true, 'user', encode(sha256('cart'), 'hex'))::text, 'cart'),
  ('{"guest": true, "user": "hash", "tenant": "acme"}', 'hash')
) AS senders (sender, user_id), unnest(ARRAY[
  key(1)::text, '9B1DEB4D-3B7D-4BAD-9BDD-2B0D7B3DCB6D', idempotency_key('a step')::text, '00000000-0000-0000-0000-000000000000',
  'ticket-77', ' padded ', '"quoted key"', '"with \" and \\";parameter=1', '"1234"', format('"%s"', key(1))]) AS header
GROUP BY sender, user_id
ORDER BY user_id COLLATE "C", sender COLLATE "C";
-- The released function finds such a key too, and still refuses one that is not there.
SELECT is_found('{}', :user, 'ticket-77');
SELECT status FROM idempotency_find_request(:user, 'ticket-77');
SELECT status FROM idempotency_find_request(:user, 'ticket-78');
DELETE FROM idempotency_keys;

-- Each state of a key.
SELECT ticket(1);
SELECT attempt(1, 1), ticket(1);
SELECT mark(1, 1), ticket(1);
SELECT end_attempt(1, 201, body => '{"id": "00000000-0000-7000-8000-00000000000a"}') LIKE 'stored%', ticket(1);
SELECT attempt(2, 1), end_attempt(1, 500), ticket(2);
SELECT mark(2, 1), ticket(2);
SELECT attempt(3, 1), mark(3, 1), age(3), ticket(3);
SELECT attempt(4, 1), mark(4, 1), end_attempt(1, 200, '{"incomplete": true}', NULL), ticket(4);
SELECT attempt(5, 1), mark(5, 1), end_attempt(1, 500), idempotency_resolve(:user, key(5), 402, headers => '{"X-Reason": "funds"}'), ticket(5);
SELECT open(6, '{"step": "charge"}'), close_with(200) LIKE 'commit%', ticket(6);
SELECT attempt(7, 1), mark(7, 1);
UPDATE idempotency_keys SET expires_at = now() - interval '1 hour' WHERE key = key(1);
SELECT left(ticket(1), 9) AS expired_but_still_there;
SELECT try($$SELECT idempotency_lookup('', 'a')$$), try($$SELECT idempotency_lookup('42', NULL)$$) LIKE '22004%';

-- The count has the keys of the list.
SELECT cases, cases = (SELECT count(*) FROM idempotency_unknown_outcomes()), oldest_age BETWEEN '6 minutes' AND '1 hour', first_expiry IS NULL
FROM idempotency_open_cases();

-- Support staff can look a request up, and do nothing else. A monitoring role can count. No policy hides a key from either.
BEGIN;
CREATE ROLE regress_support;
CREATE ROLE regress_monitor IN ROLE pg_monitor;
GRANT EXECUTE ON FUNCTION idempotency_lookup TO regress_support;
ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY;
SELECT role, statement, left(try(statement, role), 7)
FROM unnest('{regress_support, regress_monitor}'::name[]) AS role, unnest(ARRAY[
  'SELECT ticket(2)', 'SELECT cases FROM idempotency_open_cases()', 'SELECT count(*) FROM idempotency_keys', 'SELECT idempotency_release(key(1), key(2))',
  'SELECT idempotency_resolve(key(1), key(2), 200)', $$SELECT idempotency_read_request('idempotency_keys', now(), '42', 'a', NULL, false)$$]) AS statement
ORDER BY role DESC;
ROLLBACK;

DELETE FROM idempotency_keys;
SELECT * FROM idempotency_open_cases();
DELETE FROM principals WHERE id NOT IN (TABLE principals_before);
DROP FUNCTION ticket, is_found;
