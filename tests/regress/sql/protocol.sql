-- idempotency_open and idempotency_close: what each tells the library to do next.
\a \t
\set SHOW_CONTEXT never
SET client_min_messages = warning;
CREATE TABLE orders (sku text);
-- A success commits with its effect. The first response and the replay have the same headers and bytes, and the JSON can be queried.
BEGIN;
SELECT open(1, '{"location": "/orders/{resource_id}"}'), current_setting('app.principal');
SAVEPOINT operation;
INSERT INTO orders VALUES ('first');
SELECT close('{"status": 201, "headers": {"content-type": "application/json; charset=utf-8", "Set-Cookie": "a=b"}}',
  '{"version":1,"id":"01890ebf-d400-7b7c-8f89-000000000077"}');
COMMIT;
SELECT open(1, '{"location": "/orders/{resource_id}"}');
SELECT response_body -> 'version', resource_id FROM idempotency_keys;
-- Another request with that key is refused, unless an older version of the library had its fingerprint.
SELECT open(1, '{}', 'y');
SELECT left(open(1, jsonb_build_object('older_fingerprints', ARRAY[request(1, 'z') ->> 'fingerprint', request(1) ->> 'fingerprint']), 'y'), 8);
-- A final error is stored once its effect is undone.
BEGIN;
SELECT open(2);
SAVEPOINT operation;
INSERT INTO orders VALUES ('refused');
SELECT close('{"status": 409}', '{"code": "sold_out"}');
SELECT try($$SELECT close('{"status": 409, "undone": true}', '{"code": "sold_out"}')$$);
ROLLBACK TO operation;
SELECT try($$SELECT close('{"status": 201, "undone": true}')$$);
SELECT close('{"status": 409, "undone": true}', '{"code": "sold_out"}');
COMMIT;
SELECT open(2);
-- Other errors leave the key free. So does one that follows a temporary error, and a conflict means a new attempt.
BEGIN;
SELECT open(3);
SAVEPOINT operation;
SELECT response, close(response::jsonb, '{}') FROM (VALUES ('{"status": 500}'), ('{"status": 401}'), ('{"status": 404, "secret": true}'),
  ('{"status": 422, "headers": {"Content-Type": "text/html"}}'), ('{"status": 409, "sqlstates": ["57014"]}'), ('{"status": 409, "sqlstates": ["23505"]}'),
  ('{"status": 409, "sqlstates": ["23505", "40P01"]}'), ('{"status": 500, "sqlstates": ["40001"]}')) AS errors (response);
SELECT close('{"status": 409, "undone": true}', '{"code": "request_in_progress"}');
-- A COMMIT that was sent together with such a call fails.
COMMIT;
-- A 307 is sent as it is, but never after a write or a hook.
BEGIN;
SELECT open(3);
SAVEPOINT operation;
SELECT try($$SELECT close('{"status": 307, "headers": {"Location": "/"}}')$$);
SELECT left(try($$SELECT close('{"status": 307, "has_effect": true}')$$), 5);
INSERT INTO orders VALUES ('redirected');
SELECT try($$SELECT close('{"status": 307, "headers": {"Location": "/"}}')$$);
SELECT left(try($$SELECT close('{"status": 303}')$$), 5);
ROLLBACK TO operation;
SELECT left(try($$SELECT close('{"status": 308, "undone": true}')$$), 5);
ROLLBACK;
-- A redirect without an effect leaves the key free, unless the library knows of one.
BEGIN;
SELECT open(3), close('{"status": 303, "headers": {"location": "/a"}}');
SELECT open(3), close('{"status": 303, "headers": {"location": "/b"}, "has_effect": true}');
COMMIT;
SELECT open(3);
-- Nothing is written after close, but deferred triggers and constraints still work.
CREATE TABLE lines (principal_id uuid REFERENCES principals DEFERRABLE INITIALLY DEFERRED);
BEGIN;
SELECT open(4);
SAVEPOINT operation;
SELECT close('{"status": 204}');
INSERT INTO orders VALUES ('late');
COMMIT;
BEGIN;
SELECT open(4);
SAVEPOINT operation;
INSERT INTO lines VALUES ('00000000-0000-7000-8000-000000000001');
SELECT close('{"status": 204}');
COMMIT;
BEGIN;
SELECT open(5);
INSERT INTO lines VALUES ('00000000-0000-7000-8000-000000000001');
SELECT close('{"status": 204}');
COMMIT;
SELECT (SELECT array_agg(sku) FROM orders), count(*), current_setting('transaction_read_only') FROM lines;
-- A binary body is replayed byte for byte. The older functions refuse it.
BEGIN;
SELECT open(6), close('{"status": 200, "headers": {"Content-Type": "image/png"}}', '\x89504e47ff');
SELECT open(7), close('{"status": 200}', '\x610062');
COMMIT;
SELECT open(6), open(7);
SELECT try(format(call, '00000000-0000-7000-8000-000000000001', key(6))) FROM (VALUES
  ($$SELECT idempotency_begin_request(%L, %L, 'x', sha256('x'))$$), ('SELECT idempotency_find_request(%L, %L)')) AS older (call);
-- A body without a type is taken for JSON. With an empty type it keeps its bytes, and gets no type.
BEGIN;
SELECT open(61), close('{"status": 200}', '48e1');
SELECT open(62), close('{"status": 200, "headers": {"Content-Type": ""}}', '48e1');
COMMIT;
SELECT open(61), open(62);
-- A secret is in no row, and the server does not replace its Location.
BEGIN;
SELECT open(8, '{"location": "/keys/{resource_id}"}'), close(jsonb_build_object('status', 201, 'secret', true, 'resource_id', key(77)));
SELECT open(9), close('{"status": 303, "secret": true, "headers": {"Location": "", "X-Token": "s3cret"}}', 's3cret');
COMMIT;
SELECT open(8), open(9), (SELECT count(*) FROM idempotency_keys AS k WHERE k::text LIKE '%s3cret%');
-- After a lost reply to COMMIT, only the attempt that has committed is told so. It gets its response without the mark of a replay.
BEGIN;
SELECT open(10);
SELECT current_setting('test.claim') AS rolled_back \gset
ROLLBACK;
BEGIN;
SELECT open(10), close('{"status": 200}', '{"b":1,"a":2}');
COMMIT;
SELECT open(request(10), current_setting('test.claim')::json);
SELECT open(request(10), :'rolled_back');
SELECT open(request(10), (:'rolled_back'::jsonb || jsonb_build_object('created_at', current_setting('test.claim')::json -> 'created_at'))::json);
-- The hidden field of a form counts more than the header. Its refusals are never stored.
SELECT fields, left(open(1, jsonb_build_object('form_keys', fields)), 26) FROM (VALUES
  (ARRAY['']), (ARRAY['', key(2)::text, key(2)::text]), (ARRAY[key(2)::text, key(3)::text])) AS forms (fields);
BEGIN;
SELECT open(11, jsonb_build_object('key', NULL, 'form_keys', ARRAY[key(11)])), close('{"status": 422, "undone": true}', '{}');
ROLLBACK;
SELECT open(1, '{"key": null}'), open(1, '{"key": "\ufffd"}');
-- Each request can have a ttl of its own.
BEGIN;
SELECT open(12, '{"ttl": "30 days"}'), close('{"status": 204}');
COMMIT;
SELECT round(extract(epoch FROM expires_at - created_at) / 86400) FROM idempotency_keys WHERE key = key(12);
-- A long JSON response can be stored as it was sent. It still gets its ETag and its Location.
BEGIN;
SET LOCAL idempotency.jsonb_limit = '60 bytes';
SELECT open(13, '{"location": "/{resource_id}"}'),
  close('{"status": 201}', '{"lines":[{"version":9,"note":"]}\\""}],"id":"01890ebf-d400-7b7c-8f89-000000000077","version":2}');
SELECT open(14), close('{"status": 200}', '{"short":true}');
COMMIT;
SELECT open(13);
SELECT response_status FROM idempotency_keys WHERE key IN (key(13), key(14)) ORDER BY key;
-- The limit changes neither the resource nor the ETag, however the members are spelled.
BEGIN;
CREATE FUNCTION ending(body text, jsonb_limit text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  claim json;
  etag text;
BEGIN
  PERFORM set_config('idempotency.jsonb_limit', jsonb_limit, true);
  claim := (idempotency_open(request(0) || jsonb_build_object(
    'key', md5(body || jsonb_limit), 'key_format', 'text'))).claim;
  etag := (idempotency_close(claim, '{"status": 200, "headers": {"Content-Type": "application/json"}}',
    convert_to(body, 'UTF8'))).headers ->> 'ETag';
  RETURN (SELECT concat_ws(' ', right(resource_id::text, 2), etag) FROM idempotency_keys WHERE key = (claim ->> 'key')::uuid);
END $$;
SELECT ending(body, 'off') AS within, ending(body, '1') AS above
FROM unnest(ARRAY[
    '{"\u0069d": "@7", "\u0076ersion": 1e2}', '{"id": "@7", "id": "@8", "version": "1"}', '{"a": {"id": "@7"}, "version": [1]}',
    '{"id": "@7", "version": 1', '[{"id": "@7", "version": 1}]', '{"id": 7, "code": {}, "version": -1}', '"@7"']) AS pattern,
  replace(pattern, '@', '01890ebf-d400-7b7c-8f89-00000000007') AS body;
ROLLBACK;
-- A service can have a format of keys of its own. The 400 names that format, and tells the client what to send.
BEGIN;
SELECT open(0, '{"key": "order-1", "key_format": "text"}'), close('{"status": 200}', '1');
SELECT open(0, '{"key": "order-1", "key_format": "text"}'), open(0, '{"key": "order-1"}'), idempotency_setting('key_format');
SELECT open(0, '{"key": "order-2", "key_format": "text", "step": "pay"}'), close('{}', '2');
SET LOCAL idempotency.key_format = text;
SELECT format, problem ->> 'detail', problem ->> 'hint'
FROM unnest('{uuidv7, uuid, text}'::text[], ARRAY['order-1', 'order-1', 'a b']) AS given (format, key),
  idempotency_open(request(0) || jsonb_build_object('key', key, 'key_format', format)),
  CAST(convert_from(body, 'UTF8') AS json) AS problem;
SELECT try($$SELECT open(16, '{"key_format": "any"}')$$);
ROLLBACK;
-- The transaction of a handler cannot stay idle for good. A limit of the session counts more, and own commits have no such transaction.
SELECT open(16), current_setting('idle_in_transaction_session_timeout'), close('{"status": 200}');
SHOW idle_in_transaction_session_timeout;
CREATE FUNCTION idle_limit(name text, value text, more jsonb) RETURNS text LANGUAGE sql AS $$
  SELECT set_config(name, value, true);
  SELECT open(17, more);
  SELECT current_setting('idle_in_transaction_session_timeout');
$$;
SELECT name, value, more, left(try(format('SELECT idle_limit(%L, %L, %L)', name, value, more)), 70)
FROM (VALUES
  ('idempotency.idle_timeout', '2 hours', '{}'), ('idempotency.idle_timeout', '90', '{"step": "pay"}'),
  ('idempotency.idle_timeout', 'Off', '{}'), ('idempotency.idle_timeout', '1h', jsonb_build_object('attempt', key(1))),
  ('idle_in_transaction_session_timeout', '5h', '{}')) AS cases (name, value, more);
SELECT left(try($$SELECT idle_limit('idempotency.idle_timeout', 'never', '{}')$$), 5);
DROP FUNCTION idle_limit;
-- Arguments that make no sense.
SELECT try(format('SELECT open(%L::jsonb)', wrong)) FROM (VALUES (NULL), ('[]'), (request(1) - 'user'), (request(1) || '{"user": 4711}'),
  (request(1) || '{"action": ""}'), (request(1) || '{"fingerprint": "abc"}'), (request(1) || '{"older_fingerprints": [1]}'),
  (request(1) || '{"ttl": "-1 day"}'), (request(1) || '{"colour": "red"}'), (request(1) || '{"colour": null}')) AS requests (wrong);
BEGIN;
SELECT open(15);
SELECT try(format('SELECT close(%L)', wrong)) FROM (VALUES ('{}'), ('{"status": "200"}'), ('{"status": 2000}'), ('{"status": 200, "headers": {"a": 1}}'),
  ('{"status": 200, "resource_id": "7"}'), ('{"status": 200, "undone": "no"}')) AS responses (wrong);
SELECT try($$SELECT idempotency_close(NULL, '{"status": 200}')$$);
SELECT current_setting('test.claim') AS rolled_back \gset
ROLLBACK;
SELECT left(try(format('SELECT idempotency_close(%L, %L)', :'rolled_back', jsonb_build_object('status', status))), 5) FROM (VALUES (200), (500)) AS s (status);
DROP TABLE orders, lines;
DELETE FROM idempotency_keys;
