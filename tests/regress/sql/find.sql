-- idempotency_find_request: says what is committed, and changes nothing.
\a \t
CREATE FUNCTION find(n integer, sha256 bytea DEFAULT NULL, principal uuid DEFAULT '00000000-0000-7000-8000-000000000001') RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', coalesce(status::text, 'not known'), headers ->> 'Idempotent-Replay', headers ->> 'Location', coalesce(body::json ->> 'code', body))
  FROM idempotency_find_request(principal, key(n)::text, sha256, '/orders/{resource_id}')
$$;
SELECT find(1), find(1, sha256('x'));
-- A request that runs is not known, not even to itself.
BEGIN;
SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(1)::text, 'orders.create', sha256('x'));
SELECT find(1, sha256('x'));
SELECT stored FROM idempotency_end_request('00000000-0000-7000-8000-000000000001', key(1)::text, 201, '{"id": "01890ebf-d400-7b7c-8f89-000000000077"}');
COMMIT;
-- Support staff do not have the request, only its key.
SELECT find(1), find(1, sha256('x')), find(1, sha256('y'));
-- Every kind of response.
BEGIN;
SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(2)::text, 'orders.create', sha256('x'));
SELECT stored FROM idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(2)::text, 200, 'OK', headers => '{"Content-Type": "text/plain"}');
SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(3)::text, 'orders.create', sha256('x'));
SELECT stored FROM idempotency_end_request('00000000-0000-7000-8000-000000000001', key(3)::text, 200, '{"token": 5}', one_time_secret => true);
COMMIT;
SELECT status, headers::jsonb, body FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', key(2)::text);
SELECT find(3);
-- An expired key is not known. Its row stays for the next request, or for the cleanup.
SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text, at => now() + '2 days');
SELECT count(*) FROM idempotency_keys;
-- Nobody charges a card for a principal that does not exist.
SELECT find(1, sha256('x'), '00000000-0000-7000-8000-00000000dead');
SELECT status, body FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', 'no key', correlation_id => 'c');
SELECT status FROM idempotency_find_request(NULL, 'no key') UNION ALL SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', NULL);
SELECT try($$SELECT idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text, 'x')$$);
SELECT try($$SELECT idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text, at => 'infinity')$$);
-- A role that can read the keys needs no rights on the table of principals.
CREATE ROLE regress_reader;
GRANT SELECT ON idempotency_keys TO regress_reader;
SET ROLE regress_reader;
SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', '00000000-0000-7000-8000-000000000009');
SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-00000000dead', '00000000-0000-7000-8000-000000000009');
SELECT current_user;
RESET ROLE;
REVOKE SELECT ON idempotency_keys FROM regress_reader;
DROP ROLE regress_reader;
DELETE FROM idempotency_keys;
DROP FUNCTION find;
-- The foreign key says which table has the principals. They can be in any partition of it.
BEGIN;
CREATE TABLE users (name text, "User" uuid PRIMARY KEY) PARTITION BY HASH ("User");
CREATE TABLE users_0 PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE users_1 PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 1);
GRANT SELECT ON users TO PUBLIC;
INSERT INTO users ("User") SELECT key(n) FROM generate_series(1, 20) AS n;
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey, ADD FOREIGN KEY (principal_id) REFERENCES users;
SELECT count(status) AS unknown FROM users, idempotency_find_request("User", key(1)::text);
SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text);
ROLLBACK;
-- As for the foreign key, a row of a child table does not count.
BEGIN;
CREATE TABLE guests () INHERITS (principals);
INSERT INTO guests VALUES (key(1));
SELECT status FROM idempotency_find_request(key(1), key(1)::text);
ROLLBACK;
-- Without the foreign key, the application decides who exists.
BEGIN;
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey;
SELECT status IS NULL AS nobody_is_unknown FROM idempotency_find_request('00000000-0000-7000-8000-00000000dead', key(1)::text);
ROLLBACK;
