-- A retry waits for an attempt that is younger than the wait limit, and may wait for one that is younger than a minute.
-- Beyond the wait limit, it is told to come back after half of the attempt's age.
\a \t
CREATE FUNCTION retry_at(age interval, more jsonb DEFAULT jsonb_build_object('attempt', key(12))) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  began timestamptz;
  reply record;
  running interval;
  slow interval;
BEGIN
  -- On a busy machine the attempt can grow a second older meanwhile, which changes Retry-After.
  FOR round IN 1..10 LOOP
    began := clock_timestamp() - age;
    UPDATE idempotency_keys SET created_at = began;
    reply := idempotency_open(request(1) || more);
    EXIT WHEN clock_timestamp() - began < age + interval '1s';
  END LOOP;
  running := (convert_from(reply.body, 'UTF8')::json ->> 'running_ms')::bigint * interval '1 ms';
  slow := (convert_from(reply.body, 'UTF8')::json ->> 'age_ms')::bigint * interval '1 ms';
  RETURN concat_ws(' ', shown(reply.next, reply.status, reply.headers, reply.body), reply.headers ->> 'Retry-After',
    running BETWEEN age AND clock_timestamp() - began,
    CASE WHEN slow BETWEEN age AND clock_timestamp() - began THEN 'but may wait' END);
END
$$;
SELECT attempt(1, 11);
SET idempotency.takeover_after = '1 hour';
SELECT age, retry_at(age) FROM unnest('{1s, 10s, 30s, 100s, 10min, 3589s}'::interval[]) AS age;
SELECT mark(1, 11), retry_at('1s'), retry_at('30s');
-- The limit is that of a wait in one transaction.
SET idempotency.wait_timeout = '1min';
SELECT retry_at('30s');
SET lock_timeout = '20s';
SELECT retry_at('30s');
RESET lock_timeout;
RESET idempotency.wait_timeout;
-- A request in one transaction never waits for an attempt, and gets the same advice.
SELECT retry_at('1s', '{}'), retry_at('30s', '{}');
RESET idempotency.takeover_after;
DROP FUNCTION retry_at;
DELETE FROM idempotency_keys;
