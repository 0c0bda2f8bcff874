-- idempotency_end_with_headers: a retry gets every kind of response as the first request did.
\a \t
CREATE TABLE notes (note text);
-- Begins a request, writes, and ends it. Then a retry. Prints what is stored and the response, if the retry gets the same one.
CREATE FUNCTION respond(n integer, status integer, headers json, body text DEFAULT NULL, write text DEFAULT 'INSERT INTO notes VALUES (''x'')') RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
  principal uuid := '00000000-0000-7000-8000-000000000001';
  first record;
  retry record;
  stored text;
BEGIN
  PERFORM idempotency_begin_request(principal, key(n)::text, 'orders.create', sha256('x'));
  EXECUTE write;
  first := idempotency_end_with_headers(principal, key(n)::text, status, body, location => '/orders/{resource_id}', headers => headers);
  IF NOT first.stored THEN
    RETURN concat_ws(' ', 'roll back', first.headers, first.body);
  END IF;
  SELECT concat_ws(' ', k.response_status, k.response_body) INTO stored FROM idempotency_keys AS k WHERE k.key = key(n);
  SELECT * INTO retry FROM idempotency_begin_request(principal, key(n)::text, 'orders.create', sha256('x'), location => '/orders/{resource_id}');
  RETURN concat_ws(E'\n  ', CASE WHEN retry.status IS NULL THEN 'the key is free again'
    WHEN retry.status = status AND retry.headers::jsonb = first.headers::jsonb || '{"Idempotent-Replay": "true"}' AND retry.body IS NOT DISTINCT FROM first.body THEN 'same'
    ELSE concat_ws(' ', 'the retry gets', retry.status, retry.headers::jsonb, retry.body) END, stored, first.headers::jsonb, first.body);
END
$$;
-- Plain JSON is stored as JSON.
SELECT respond(1, 201, '{"content-type": "application/json; charset=utf-8"}', '{"id": "01890ebf-d400-7b7c-8f89-000000000077",  "version": 3}');
SELECT respond(2, 204, '{}');
SELECT respond(3, 409, '{"Content-Type": "application/problem+json"}', '{"code": "sold_out"}');
SELECT respond(40, 201, '{"Content-Type": "application/json", "ETag": "\"3\"", "Location": "/orders/01890ebf-d400-7b7c-8f89-000000000077"}',
  '{"id": "01890ebf-d400-7b7c-8f89-000000000077", "version": 3}');
-- Everything else is stored as it was sent.
SELECT respond(n + 3, status, headers, body) FROM (VALUES
  (1, 303, '{"location": "/thanks"}'::json, NULL),
  (2, 302, '{"Location": "/thanks", "Content-Type": "text/plain"}', 'Found. Redirecting to /thanks'),
  (3, 200, '{"Content-Type": "text/html; charset=utf-8"}', '<h1>Grüße</h1>'),
  (4, 200, '{"Content-Type": "text/plain"}', 'OK'),
  (5, 200, '{"Content-Type": "text/plain"}', '5'),
  (6, 201, '{"Content-Type": "application/vnd.api+json"}', '{"data": {"type":"orders"}}'),
  (7, 200, '{"Content-Type": "application/json", "X-Signature": "abc"}', '{ "b":1.0, "a" : 2 }'),
  (8, 200, '{"Content-Type": "application/json"}', '{"a": "x\u0000y"}'),
  (9, 200, '{"Content-Type": "application/json"}', '{"one_time_secret": true}'),
  (10, 404, '{"Content-Type": "application/json"}', '{"error": "no such item"}'),
  (11, 201, '{"Content-Type": "application/json", "Location": "/a/1"}', '{"id": "01890ebf-d400-7b7c-8f89-000000000077", "version": 3}'),
  (12, 200, '{"Link": ["<a>; rel=next", "<b>; rel=last"], "etag": "\"x\"", "x-request-id": "7"}', NULL)) AS response (n, status, headers, body) ORDER BY n;
-- Some headers belong to a connection, to a browser, or to this moment.
SELECT respond(20, 200, '{"Set-Cookie": ["a=1", "b=2"], "Date": "now", "Content-Length": "2", "Connection": "close", "Transfer-Encoding": "chunked", "Content-Type": "text/plain"}', 'OK');
-- Only the first response has those that describe its own request.
SELECT respond(41, 409, '{"Retry-After": "1", "correlation-id": "c", "RateLimit": "r=0", "RateLimit-Policy": "q=9", "X-RateLimit-Remaining": "0", "Link": "<a>"}');
-- A long body from a table is compressed there.
CREATE TABLE receipts AS SELECT repeat('hello ', 2000) AS content;
SELECT split_part(respond(42, 200, '{"Content-Type": "text/plain"}', content), E'\n', 1), pg_column_size(content) < 1000 FROM receipts;
DROP TABLE receipts;
-- A form that is shown again leaves its key to the corrected form, and so does a redirect that wrote nothing. Writes of a function count.
CREATE FUNCTION write_note() RETURNS void LANGUAGE sql AS 'INSERT INTO notes VALUES (''x'')';
BEGIN;
SELECT respond(n + 20, status, '{"Content-Type": "text/html", "Location": "/"}', '<form>', write) FROM (VALUES
  (1, 200, 'SELECT'), (2, 303, 'SELECT count(*) FROM notes'), (3, 200, 'SELECT write_note()'), (4, 303, 'DELETE FROM notes')) AS page (n, status, write) ORDER BY n;
SELECT respond(25, 422, '{"Content-Type": "text/html"}', '<form>');
ROLLBACK;
-- Redirects that send the request elsewhere, or go nowhere, are not a success.
BEGIN;
SELECT status, respond(30, status, headers) FROM (VALUES (307, '{"Location": "/"}'::json), (308, '{"Location": "/"}'), (302, '{}'), (304, '{}')) AS redirect (status, headers);
ROLLBACK;
DELETE FROM idempotency_keys;
-- A response with a secret stores neither body nor headers.
BEGIN;
SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(31)::text, 'tokens.create', sha256('x'));
SELECT stored, body FROM idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(31)::text, 303, NULL, true, headers => '{"Location": "/?token=s3cret"}');
COMMIT;
SELECT response_status, response_body FROM idempotency_keys;
SELECT status, body::json ->> 'reason' FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(31)::text, 'tokens.create', sha256('x'));
-- An error with a secret is not stored at all.
BEGIN;
SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(32)::text, 'tokens.create', sha256('x'));
SELECT stored, body FROM idempotency_end_request('00000000-0000-7000-8000-000000000001', key(32)::text, 409, '{"token": "s3cret"}', true);
SELECT stored, body FROM idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(32)::text, 409, 's3cret', true, headers => '{"Token": "s3cret"}');
SELECT count(*) FROM idempotency_keys WHERE response_body::text LIKE '%s3cret%';
ROLLBACK;
-- Without a key, the headers are those of the handler too.
SELECT stored, headers::jsonb, body FROM idempotency_end_with_headers(NULL, NULL, 201, '{"version": 7}', headers => '{"Content-Type": "application/json"}');
SELECT stored FROM idempotency_end_with_headers(NULL, NULL, 303, headers => '{"Location": "/"}');
SELECT try(format('SELECT idempotency_end_with_headers(NULL, NULL, 200, headers => %L)', headers)) FROM (VALUES ('[]'), ('{"a": 5}'), ('{"a": ["b", {"c": "d"}]}'), (NULL)) AS wrong (headers);
-- C++ and Go pass each header as an array.
SELECT headers::jsonb FROM idempotency_end_with_headers(NULL, NULL, 201, '{}', headers => '{"Content-Type": ["application/json"]}');
-- jsonb would print these numbers in full, so their bodies are stored as text. A short one stays JSON.
BEGIN;
SELECT n, open(n), left(close('{"status": 201, "headers": {"Content-Type": "application/json"}}', body::bytea), 10),
  right(open(n), length(body)) = body AS is_replayed_as_given
FROM (VALUES
  (41, '{"n": [' || repeat('1e100000, ', 30) || '0]}'), (42, '[' || repeat('1e100000, ', 30) || '0]'), (43, '[1e100]')
) AS response (n, body);
ROLLBACK;
-- The key that a header means.
SELECT idempotency_key_of_header('"' || upper(key(1)::text) || '";a=1') = key(1), idempotency_key_of_header('"123"') = idempotency_key('123'), idempotency_key_of_header('123');
SET idempotency.key_format = text;
SELECT value, idempotency_key_of_header(value) = idempotency_key(text) FROM (VALUES
  ('"foo \"bar\" \\ baz"', 'foo "bar" \ baz'), ('"order;7"', 'order;7'), ('order;7', 'order;7'), ('"a";*k=?0;d=@1659578233;e=:aGk=:;f=-1.25;g=%"f%c3%bc"; h="x;\"y"', 'a'),
  ('"foo \,"', ''), ('"a" ;b', ''), ('"a";b=?2', ''), ('"a", "b"', ''), ('"fü"', ''), ('a b', ''), ('a,b', ''), ('', '')) AS header (value, text);
-- Parameters can have 255 characters, and the whole value 1,024.
SELECT length, idempotency_key_of_header('"a"' || rpad(';b=', length, 'c')) IS NOT NULL FROM unnest(ARRAY[255, 256]) AS length;
SELECT length, idempotency_key_of_header(rpad('a', length)) IS NOT NULL FROM unnest(ARRAY[1024, 1025]) AS length;
RESET idempotency.key_format;
DELETE FROM idempotency_keys;
DROP FUNCTION respond, write_note;
DROP TABLE notes;
