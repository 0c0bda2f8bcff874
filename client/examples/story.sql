-- The life of a key in psql: each response, and each way to end a request.
-- To run it, load client/examples/orders/schema.sql and insert the two principals. story.out has its output.
\pset footer off
\pset null '(null)'
\set me '\'01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa\''
\set other '\'01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb\''
\set key '\'01890a5d-ac96-7b7c-8f89-37c3d0a6c001\''
\set create '\'orders.create\', idempotency_fingerprint(\'POST\', \'/api/v1/orders\', \'{"sku":"A-1","quantity":2}\')'

\echo The first request. The status is null, so run the operation. The key, the order and the response commit together.
BEGIN;
SELECT status FROM idempotency_begin_request(:me, :key, :create);
SAVEPOINT operation;
INSERT INTO orders (principal_id, sku, quantity) VALUES (:me, 'A-1', 2);
SELECT * FROM idempotency_end_request(:me, :key, 201, '{"sku":"A-1","version":1}');
COMMIT;

\echo A retry gets the same response. You can write the JSON and the key in another way.
SELECT status, headers->>'Idempotent-Replay' AS replay, body FROM idempotency_begin_request(:me, '"01890A5D-AC96-7B7C-8F89-37C3D0A6C001"',
  'orders.create', idempotency_fingerprint('POST', '/api/v1/orders', '{ "quantity": 2.0, "sku": "A-1" }'));

\echo Another request cannot use the key.
SELECT status, body::json->>'code' AS code FROM idempotency_begin_request(:me, :key,
  'orders.create', idempotency_fingerprint('POST', '/api/v1/orders', '{"sku":"A-1","quantity":3}'));

\echo Another principal can. A retry on another connection waits for the first request, at most lock_timeout. The error has the response.
BEGIN;
SELECT status FROM idempotency_begin_request(:other, :key, :create);
\set retry 'SELECT status FROM idempotency_begin_request(' :other ', ' :key ', ' :create ')'
\setenv RETRY :retry
\! PGOPTIONS='-c lock_timeout=100ms' psql --no-psqlrc --quiet --command "$RETRY"

\echo A temporary error is not stored. The next request runs the operation.
SELECT stored, body FROM idempotency_end_request(:other, :key, 503, '{"code":"busy"}');
ROLLBACK;
BEGIN;
SELECT status FROM idempotency_begin_request(:other, :key, :create);
ROLLBACK;

\echo A final error is stored, but the effect is not.
\set key '\'01890a5d-ac96-7b7c-8f89-37c3d0a6c002\''
BEGIN;
SELECT status FROM idempotency_begin_request(:me, :key, :create);
SAVEPOINT operation;
INSERT INTO orders (principal_id, sku, quantity) VALUES (:me, 'A-1', 2);
ROLLBACK TO operation;
SELECT stored, body FROM idempotency_end_request(:me, :key, 409, '{"code":"sold_out"}');
COMMIT;
SELECT status, body FROM idempotency_begin_request(:me, :key, :create);

\echo Only the first response has a one-time secret.
\set key '\'01890a5d-ac96-7b7c-8f89-37c3d0a6c003\''
\set token '\'tokens.create\', idempotency_fingerprint(\'POST\', \'/api/v1/tokens\')'
BEGIN;
SELECT status FROM idempotency_begin_request(:me, :key, :token);
SELECT stored, body FROM idempotency_end_request(:me, :key, 201, '{"secret":"s3cret"}', one_time_secret => true);
COMMIT;
SELECT status, body::json->>'reason' AS reason FROM idempotency_begin_request(:me, :key, :token);

\echo A key that is not a UUID of version 7 gets a 400.
SELECT status, body::json->>'detail' AS detail FROM idempotency_begin_request(:me, 'nope', :create);

\echo A transaction cannot commit without a response.
BEGIN;
SELECT status FROM idempotency_begin_request(:me, '01890a5d-ac96-7b7c-8f89-37c3d0a6c004', :create);
COMMIT;

\echo There is one order, and there are three responses.
SELECT (SELECT count(*) FROM orders) AS orders, count(*) AS responses FROM idempotency_keys;
