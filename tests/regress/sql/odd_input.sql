-- Odd arguments and edited rows, for each function in C. Each call gives a result or an SQL error, and never depends on how a value is stored.
\a \t
SET client_min_messages = warning;
SELECT setseed(0.13);
CREATE FUNCTION pick(VARIADIC choices anyarray) RETURNS anyelement LANGUAGE sql AS $$
  SELECT choices[1 + floor(random() * cardinality(choices))]
$$;
-- JSON of any type. Its members have the names that the functions look for.
CREATE FUNCTION any_json(depth integer DEFAULT 2) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
  IF depth = 0 OR random() < 0.25 THEN
    RETURN pick('null'::jsonb, 'true', '0', '-1.5e300', '""', '"x"', '"\r\n"', '[]', '{}', to_jsonb(key(7)), to_jsonb(repeat('long ', 700)));
  ELSIF random() < 0.2 THEN
    RETURN jsonb_agg(any_json(depth - 1)) FROM generate_series(1, 2);
  END IF;
  RETURN jsonb_object_agg(pick('headers'::text, 'headers', 'body', 'id', 'version', 'code', 'one_time_secret', 'Content-Type', 'Location', ''), any_json(depth - 1))
  FROM generate_series(1, 3);
END
$$;
-- Long text is compressed in its row, or moves out of the row, or both. Short text in a row has a short header.
CREATE FUNCTION any_text(usual text) RETURNS text LANGUAGE sql AS $$
  SELECT CASE WHEN random() < 0.8 THEN usual
    ELSE pick(NULL::text, '', ' ', 'ü', usual || repeat(' ', 9000), usual || noise, usual || repeat(left(noise, 3000), 5)) END
  FROM (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) AS n) AS letters (noise)
$$;
CREATE TABLE arguments AS
SELECT n, pick('00000000-0000-7000-8000-000000000001'::uuid, '00000000-0000-7000-8000-000000000001', '00000000-0000-7000-8000-000000000001', key(404), NULL) AS principal,
  key(n) AS id, any_text(key(n)::text) AS key, any_text('orders.create') AS action, any_text(repeat('x', 32))::bytea AS sha256,
  any_text('POST') AS method, any_text('/orders/{resource_id}') AS path, any_text(any_json()::text) AS body, convert_to(any_text(any_json()::text), 'UTF8') AS bytes,
  pick(any_json(), to_jsonb(repeat('hello ', 2000)), to_jsonb(any_text('')), NULL) AS document,
  pick(any_json(1)::json, '{}', '{"Location": "/"}', json_build_object('Content-Type', any_text('text/html')), json_build_object('Link', any_text('<a>')), NULL) AS headers,
  ARRAY[any_text('a'), any_text('b')] AS parts, any_text('key_ttl') AS name, pick(false, false, false, true, NULL) AS secret,
  pick(200, 200, 201, 204, 303, 400, 404, 409, 422, 500, 0, -200, 65736, -2147483648, NULL) AS status,
  CASE WHEN random() < 0.9 THEN '1 day' ELSE pick('0'::interval, '-1 day', '178000000 years') END AS ttl,
  CASE WHEN random() < 0.9 THEN '2100-01-01' ELSE pick('infinity'::timestamptz, '294276-12-31') END AS at
FROM generate_series(1, 150) AS n;
SELECT bool_or(pg_column_compression(body) IS NOT NULL) AS compressed, bool_or(pg_column_size(body) > 8192) AS out_of_line FROM arguments;

-- The calls that end a request begin it first, and are followed by a retry.
\set claim 'idempotency_begin_request(''00000000-0000-7000-8000-000000000001'', id::text, ''a'', sha256(''x''), path)'
\set first '''00000000-0000-7000-8000-000000000001'''
CREATE TABLE calls AS SELECT unnest(ARRAY[
  'idempotency_begin(principal, id, action, sha256, ttl, at)',
  'idempotency_begin_request(principal, key, action, sha256, path, method, ttl, at)',
  'idempotency_find_request(principal, key, sha256, path, method, at)',
  'idempotency_save_final(principal, id, action, sha256, status, document, principal, ttl, at)',
  format('%s, idempotency_complete(%L, id, status, document, principal), %1$s', :'claim', :first::text),
  format('%s, idempotency_end_request(%L, key, status, body, secret, principal, path), %1$s', :'claim', :first::text),
  format('%s, idempotency_end_with_headers(%L, key, status, body, secret, principal, path, headers), %1$s', :'claim', :first::text),
  'idempotency_end_with_headers(NULL, NULL, status, body, secret, principal, path, headers)',
  $$(idempotency_open(jsonb_build_object('user', principal, 'key', key, 'action', action, 'fingerprint', encode(sha256, 'hex'), 'location', path,
    'correlation_id', method, 'ttl', ttl, 'form_keys', CASE WHEN secret THEN parts END))).next$$,
  '(idempotency_open(CASE WHEN n % 2 = 0 THEN document ELSE request(n) END, CASE WHEN secret THEN headers END)).next',
  $$idempotency_close((idempotency_open(request(n) || jsonb_build_object('location', path, 'step', CASE WHEN n % 5 = 0 THEN name END))).claim,
    jsonb_build_object('status', status, 'headers', headers, 'secret', secret, 'undone', status > 399, 'sqlstates', CASE WHEN n % 7 = 0 THEN parts END), bytes)$$,
  'idempotency_fingerprint(method, path, body)',
  'idempotency_fingerprint(method, path, bytes)',
  'idempotency_key(VARIADIC parts)',
  'idempotency_key_of_header(key)',
  'idempotency_setting(name)']) AS call;
-- The same values, as a client would send them.
CREATE VIEW plain_arguments AS
SELECT plain.* FROM arguments, unnest(ARRAY[arguments::text::arguments]) AS plain WHERE arguments.n = current_setting('test.n')::integer;
CREATE TABLE results (call text, n integer, from_table text, plain text);
DO $$
BEGIN
  FOR number IN 1..150 LOOP
    PERFORM set_config('test.n', number::text, true);
    INSERT INTO results
    SELECT call, number, try(format('SELECT md5(ROW(%s)::text) FROM arguments WHERE n = %s', call, number)), try(format('SELECT md5(ROW(%s)::text) FROM plain_arguments', call))
    FROM calls;
  END LOOP;
END
$$;
-- No call differs, none has an internal error, and each function has succeeded too.
SELECT call, n, left(from_table, 100), left(plain, 100) FROM results WHERE from_table <> plain OR from_table ~ '^(XX|42[0-6P8])[0-9A-Z]* \|' ORDER BY n LIMIT 5;
SELECT call FROM results GROUP BY call HAVING count(*) FILTER (WHERE from_table ~ '^[0-9a-f]{32}$') < 3;
SELECT try(format('CALL idempotency_cleanup(%L)', size)) ~ '^(22023|25001|2D000) ' FROM unnest(ARRAY[NULL, 0, -2147483648, 2147483647]) AS size;

-- Rows that somebody has edited.
INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status, response_body, resource_id, created_at, expires_at)
SELECT :first, key(n), '', pick(sha256('x'), sha256('x'), sha256('x'), sha256('x'), '', repeat('x', 9000)::bytea), pick('completed'::text, 'completed', 'completed', 'in_progress'),
  pick(-200, -200, -200, -303, -409, -1, -32768, 200, 201, 409, 1, 32767, NULL), pick(any_json(), any_json(), any_json(), NULL), pick(key(n), NULL),
  pick(now(), 'infinity', '-infinity'), pick('2100-01-01'::timestamptz, '2100-01-01', 'infinity', '-infinity')
FROM generate_series(1, 300) AS n;
CREATE FUNCTION can_be_sent(status integer, headers json) RETURNS boolean LANGUAGE sql AS $$
  SELECT status IS NULL OR status BETWEEN 200 AND 599 AND NOT EXISTS (SELECT FROM json_each(headers) WHERE json_typeof(value) <> 'string') AND headers IS NOT NULL
$$;
SELECT DISTINCT left(statement, 70), regexp_replace(try(format(statement, principal_id, key)), ' \| .*', '') FROM idempotency_keys, unnest(ARRAY[
  $$SELECT can_be_sent(status, headers) FROM idempotency_begin_request(%L, %L, 'a', sha256('x'), '/{resource_id}')$$,
  $$SELECT can_be_sent(status, headers) FROM idempotency_find_request(%L, %L, location => '/{resource_id}')$$,
  $$SELECT can_be_sent(status, headers) FROM idempotency_open(request(1) || jsonb_build_object('user', %L, 'key', %L))$$,
  $$SELECT idempotency_begin(%L, %L, 'a', sha256('x'))::text IS NOT NULL$$,
  $$SELECT idempotency_save_final(%L, %L, 'a', sha256('x'), 404)::text IS NOT NULL$$,
  $$SELECT idempotency_end_with_headers(%L, %L, 303, headers => '{"Location": "/"}')$$]) AS statement
ORDER BY 1, 2;
DELETE FROM idempotency_keys;

-- Somebody blanks a part of a stored response. The retry gets the rest. Without a status, there is nothing to send.
SELECT start(1), finish(1);
CREATE FUNCTION replay_of(status integer, body jsonb) RETURNS text LANGUAGE sql AS $$
  UPDATE idempotency_keys SET response_status = status, response_body = body;
  SELECT try($sql$SELECT concat_ws(' ', status, headers::jsonb, body)
    FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(1)::text, 'a', sha256('x'))$sql$)
$$;
SELECT replay_of(status, body) FROM (VALUES
  (-200, '{"headers": null, "body": "OK"}'::jsonb),
  (-200, '{"headers": {"Link": 5, "Location": "/"}, "body": null}'),
  (-200, NULL),
  (NULL, '{}'),
  (-7, '{}')) AS edited (status, body);
DELETE FROM idempotency_keys;
DROP VIEW plain_arguments;
DROP TABLE arguments, calls, results;
DROP FUNCTION pick, any_json, any_text, can_be_sent, replay_of;
