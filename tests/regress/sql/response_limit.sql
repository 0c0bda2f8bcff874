-- response_limit counts a body as it will be sent.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
\set json '''{"status": 201, "headers": {"Content-Type": "application/json"}}'''
CREATE FUNCTION many(item text, count integer) RETURNS text LANGUAGE sql AS $$
  SELECT '[' || repeat(item || ',', count) || '0]'
$$;
-- The size of the body that idempotency_end_request returns, or its SQLSTATE.
CREATE FUNCTION ended(body text) RETURNS text LANGUAGE sql AS $$
  SELECT left(try(format(
    'SELECT octet_length((idempotency_end_request(%L, %L, 200, %L)).body) FROM start(1)',
    '00000000-0000-7000-8000-000000000001', key(1), body)), 5)
$$;
-- The default limit is not reached by printing: this body would have 1.3 GB.
SELECT ended(many('1e131071', 10000));
SET idempotency.response_limit = '1kB';
SELECT item, count, ended(many(item, count))
FROM (VALUES
  ('1e2', 10), ('1e300', 3), ('1e300', 4), ('1e-300', 4), ('1e99', 10), ('1e99', 11), ('1', 340), ('1', 341),
  ('"1e999"', 10)
) AS bodies (item, count);
-- With headers, a body that would outgrow the limit as jsonb is stored as it was sent.
SELECT open(1), left(close(:json, many('1e99', 11)::bytea), 10);
SELECT open(2), left(close(:json, many('1', 400)::bytea), 10);
SELECT attempt(3, 31), left(end_attempt(31, 201, :json, many('1e300', 4)::bytea), 10);
SELECT n, octet_length(body) FROM generate_series(1, 3) AS n, idempotency_open(request(n));
TRUNCATE idempotency_keys;
-- Only the library knows the size of a sealed body, which is compressed.
SELECT size, left(try(format(
  $$SELECT close('{"status": 201, "size": %s}', '\xff494b53') FROM open(1, '{"sealed": true}')$$, size)), 70)
FROM unnest(ARRAY['1024', '1025', 'null', '"1"']) AS size;
SELECT left(try($$SELECT close('{"size": 1025}', '\xff494b53') FROM open(1, '{"step": "a"}')$$), 5);
-- An error that is not stored has no limit.
SELECT try($$SELECT close('{"status": 500, "size": 1025}', '\xff494b53') FROM open(1)$$);
-- With own commits, the retry learns the status.
SELECT attempt(4, 41), mark(4, 41), end_attempt(41, 201, '{"marked": true, "size": 1025}', '\xff494b53'), attempt(4, 42);
RESET idempotency.response_limit;
TRUNCATE idempotency_keys;
DROP FUNCTION many, ended;
