-- The HTTP rules: what begin_request and end_request return.
\a \t
CREATE FUNCTION begin_request(key text, request text DEFAULT 'x') RETURNS text LANGUAGE sql AS $$
  SELECT coalesce(concat_ws(E'\n  ', status, headers, body), 'run the operation')
  FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key, 'orders.create', sha256(request::bytea), location => '/orders/{resource_id}')
$$;
CREATE FUNCTION end_request(key text, status integer, body text DEFAULT NULL, secret boolean DEFAULT false) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(E'\n  ', CASE WHEN stored THEN 'commit' ELSE 'roll back' END, headers, body)
  FROM idempotency_end_request('00000000-0000-7000-8000-000000000001', key, status, body, secret, location => '/orders/{resource_id}')
$$;
-- The first response and its replay have the same status, headers and body. ETag, Location and the resource id come from the body.
SELECT begin_request(key(1)::text), end_request(key(1)::text, 201, '{"version": 1,  "id": "01890ebf-d400-7b7c-8f89-000000000077"}');
SELECT begin_request('"' || upper(key(1)::text) || '" ');
SELECT resource_id FROM idempotency_keys;
-- A refused request leaves the row of the first one as it was.
SELECT k::text AS row, xmin AS writer FROM idempotency_keys AS k \gset
SELECT begin_request(key(1)::text, 'another request');
SELECT k::text = :'row' AND xmin = :'writer' FROM idempotency_keys AS k;
-- No body, no Content-Type.
SELECT begin_request(key(2)::text), end_request(key(2)::text, 204, '');
SELECT begin_request(key(2)::text);
-- A final error is stored. An error that is not final is not, and neither is the problem of another service whose request still runs.
SELECT begin_request(key(3)::text), end_request(key(3)::text, 404, '{"code": "no_such_item"}');
SELECT begin_request(key(3)::text);
SELECT status, body, end_request(key(4)::text, status, body) FROM (VALUES
  (401, '{}'), (428, NULL), (429, ''), (301, NULL), (500, 'not JSON'), (503, NULL), (409, '{"code": "request_in_progress"}')) AS response (status, body);
-- A secret is in no row. The first response has it, a retry gets a 409.
BEGIN;
SELECT begin_request(key(5)::text), end_request(key(5)::text, 201, '{"token": "s3cret"}', true);
COMMIT;
SELECT response_body FROM idempotency_keys WHERE key = key(5);
SELECT begin_request(key(5)::text);
-- If an application is killed while its statement runs, its session ends within a second, and the key is free again.
BEGIN;
SELECT begin_request(key(8)::text);
SHOW client_connection_check_interval;
ROLLBACK;
-- The first request is still running: here in the same transaction.
SELECT begin_request(key(6)::text), begin_request(key(6)::text), end_request(key(6)::text, 200);
-- A value that is not one key is refused.
SELECT key, begin_request(key) LIKE '400%"pointer":"#header/Idempotency-Key"%' FROM (VALUES
  (''), (' '), ('not-a-key'), ('9b0c2d6a-1111-4222-8333-444455556666'), (format('%s, %s', key(7), key(7))), (format('%s,%s', key(7), key(7))),
  (format('{%s}', key(7))), (format('urn:uuid:%s', key(7))), (replace(key(7)::text, '-', '')), (format('"%s', key(7)))) AS wrong (key);
SELECT begin_request('');
SELECT begin_request('clkyoesmbgybucifusbbtdsbohtyuuwz');
-- Other formats, with the examples of the IETF draft. Text that is not a UUID becomes one.
SET idempotency.key_format = uuid;
SELECT key, left(try(format('SELECT begin_request(%L)', key)), 3) FROM (VALUES ('8e03978e-40d5-43e8-bc93-6894a57f9324'), ('clkyoesmbgybucifusbbtdsbohtyuuwz'), ('00000000-0000-0000-0000-000000000000')) AS k (key);
SET idempotency.key_format = text;
SELECT left(key, 40), left(try(format('SELECT begin_request(%L)', key)), 3) FROM (VALUES ('clkyoesmbgybucifusbbtdsbohtyuuwz'), ('auto_8e03978e-40d5-43e8-bc93-6894a57f9324'), ('"a \" b"'), ('"a\"b"'), ('a,b'), ('"a,b"'), ('a b'), (repeat('x', 256)), ('"a", "b"')) AS k (key);
BEGIN;
SELECT begin_request('"order-1"'), end_request('order-1', 204);
COMMIT;
SELECT key = idempotency_key('order-1') FROM idempotency_keys WHERE key NOT IN (SELECT key(n) FROM generate_series(1, 9) AS n);
RESET idempotency.key_format;
-- Some protocols want another status if a key belongs to another request.
SET idempotency.reuse_status = 409;
SELECT status, body::json ->> 'title' AS title, body::json ->> 'status' AS shown FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(6)::text, 'x', sha256('other'));
RESET idempotency.reuse_status;
SELECT status FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(6)::text, 'x', sha256('other'));
-- Errors can link to your documentation.
SET idempotency.error_url = 'https://example.com/errors#{code}';
SELECT body::json ->> 'type' FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(6)::text, 'x', sha256('other'));
SELECT body::json ->> 'type' FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', '', 'x', sha256('other'));
SELECT try('SELECT idempotency_begin_request(''00000000-0000-7000-8000-00000000dead'', key(8)::text, ''x'', sha256(''x''))') LIKE '%https://example.com/errors#unknown\_principal%';
RESET idempotency.error_url;
-- Without a key or without a principal the header has no effect. A success is committed.
SELECT begin_request(NULL), end_request(NULL, 201, '{"version": 7}'), end_request(NULL, 200, '<p>'), end_request(NULL, 404);
-- A response that cannot be stored is an error of the server, and so is a principal that does not exist.
SELECT try(format('SELECT end_request(%L, 200, %L)', key(8), body)) FROM (VALUES ('{"a": 1'), ('"\u0000"')) AS wrong (body);
SELECT try('SELECT idempotency_begin_request(''00000000-0000-7000-8000-00000000dead'', key(8)::text, ''x'', sha256(''x''), correlation_id => ''c1'')');
-- Keys for other services, for webhooks and for queues.
SELECT idempotency_key('stripe', 'evt_1'), idempotency_key('a', 'bc') = idempotency_key('ab', 'c'), try('SELECT idempotency_key(''a'', NULL)');
-- A body counts the same as text and as bytes, with its backslashes.
SELECT idempotency_fingerprint('POST', '/', '{"a":"x\\y"}') = idempotency_fingerprint('post', '/', convert_to('{ "a": "x\\y" }', 'UTF8')), idempotency_fingerprint('POST', '/') = sha256(E'POST\n/\n');
DELETE FROM idempotency_keys;
DROP FUNCTION begin_request, end_request;
-- A location can name the resource more than once. Only 2xx is a success.
SELECT headers->>'Location' AS location
FROM idempotency_end_request(NULL, NULL, 201, '{"id": "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"}', location => '/orders/{resource_id}/lines/{resource_id}');
SELECT headers FROM idempotency_end_request(NULL, NULL, 101, '{"version": 1}');
