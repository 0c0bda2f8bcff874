-- Settings take what people write. ALTER DATABASE accepts any text while the library is not loaded, so a value that makes no sense is an error when it is
-- used.
\a \t
CREATE FUNCTION life_with(value text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  life interval;
BEGIN
  PERFORM set_config('idempotency.key_ttl', value, true);
  SELECT expires_at - '2026-01-01 00:00+00' INTO life
  FROM idempotency_begin('00000000-0000-7000-8000-000000000001', gen_random_uuid(), 'x', sha256('x'), at => '2026-01-01 00:00+00');
  RAISE SQLSTATE 'UNDO0' USING MESSAGE = extract(epoch FROM life) || ' s';
EXCEPTION WHEN SQLSTATE 'UNDO0' OR invalid_parameter_value THEN
  RETURN SQLERRM;
END
$$;
SELECT format('"%s": %s', value, life_with(value)) FROM unnest(ARRAY['2 days', '36 hours', '1 week', '24:00:00', '1d', '1D', ' 5 min', '5 minutes', '1 day', '1 hour',
  '24h', '2 d', '86400', '1440min', '1.5d', '30 sec', '1 month', '1 year', 'P2D']) AS value;
SELECT value, regexp_replace(life_with(value), '.*"idempotency.key_ttl".*', format('invalid value for the setting idempotency.key_ttl: "%s"', value)) AS error
FROM unnest(ARRAY['0', '-1', '-1 day', 'infinity', 'two days', '1000 years']) AS value;
-- A bare number of wait_timeout is in milliseconds.
SELECT set_config('idempotency.wait_timeout', value, true), idempotency_setting('wait_timeout')::interval FROM unnest(ARRAY['500', '2s', '1 minute']) AS value;
-- Names ignore letter case.
BEGIN;
SET LOCAL idempotency.key_format = 'Text';
SELECT idempotency_setting('key_format');
SELECT status FROM idempotency_begin_request('00000000-0000-7000-8000-000000000001', 'order-17', 'x', sha256('x'));
ROLLBACK;
-- A response has a limit.
BEGIN;
SET LOCAL idempotency.response_limit = '1 kB';
SELECT start(1);
SELECT left(try(statement), 200) FROM (VALUES
  ($$SELECT idempotency_end_request('00000000-0000-7000-8000-000000000001', key(1)::text, 200, to_json(repeat('x', 1100))::text)$$),
  ($$SELECT finish(1, 200, to_jsonb(repeat('x', 1100)))$$)) AS large (statement);
SELECT finish(1, 200, to_jsonb(repeat('x', 900))) IS NOT NULL;
ROLLBACK;
-- The owner of the database stores a setting. Each new session has it.
SELECT idempotency_configure('key_ttl', '3 days');
\c
SELECT expires_at = '2026-01-04 00:00+00' AS three_days
FROM idempotency_begin('00000000-0000-7000-8000-000000000001', key(1), 'x', sha256('x'), at => '2026-01-01 00:00+00') AS started, finish(1);
SELECT try('SELECT idempotency_setting(''no_such_setting'')');
-- A value that is not valid got there while the library was not loaded.
\c
SELECT set_config('idempotency.' || name, value, false) FROM (VALUES ('key_ttl', 'two days'), ('key_format', 'uuid4'), ('cleanup_batch_size', 'many')) AS wrong (name, value);
SELECT try(statement) FROM (VALUES
  ('SELECT start(2)'),
  ($$SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(2)::text, 'x', sha256('x'))$$),
  ($$SELECT idempotency_setting('cleanup_batch_size')$$)) AS wrong (statement);
SELECT start(2, ttl => '1 hour'), finish(2);
SELECT idempotency_configure('key_ttl', '1d');
SELECT start(3), finish(3);
\c
DELETE FROM idempotency_keys;
DROP FUNCTION life_with;
