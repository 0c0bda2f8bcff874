-- idempotency.refuse_late_retries: a key is either known or refused, whatever the clock of its client says.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION made_at(moment timestamptz) RETURNS uuid LANGUAGE sql AS $$
  SELECT (lpad(to_hex((extract(epoch FROM moment) * 1000)::bigint), 12, '0') || '70008000000000000000')::uuid
$$;
CREATE FUNCTION aged(age interval) RETURNS jsonb LANGUAGE sql AS $$ SELECT jsonb_build_object('key', made_at(now() - age)) $$;
-- It is off by default. These keys are years old.
SELECT open(1), close('{"status": 204}');
SET idempotency.refuse_late_retries = on;
-- A key that is still stored replays. An unknown one is refused by every function, and leaves no row.
SELECT open(1), open(2), open(2, '{"step": "charge"}'), (idempotency_begin_request(:principal, key(2)::text, 'x', sha256('x'))).status;
SELECT try('SELECT start(2)'), left(try('SELECT refuse(2, 404)'), 5), (SELECT count(*) FROM idempotency_keys);
-- The tolerance is the ttl of the request, in each direction.
SELECT age, ttl, try(format('SELECT open(1, %L)', aged(age::interval) || jsonb_build_object('ttl', ttl))) FROM (VALUES
  ('23 hours', NULL), ('25 hours', NULL), ('-23 hours', NULL), ('-25 hours', NULL), ('25 hours', '2 days'), ('2 hours', '1 hour')) AS keys (age, ttl);
SELECT convert_from(body, 'UTF8') FROM idempotency_open(request(1) || aged('-25 hours'));
SELECT try($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', made_at(now() + '25 hours'), 'x', sha256('x'))$$);
-- Keys of other formats have no time.
SELECT left(try($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', '00000000-0000-4000-8000-000000000001', 'x', sha256('x'))$$), 8);
-- Random clocks, ttls and retries, also with months of different lengths: no key starts twice.
CREATE FUNCTION starts(key uuid, ttl interval, at timestamptz) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  IF (idempotency_begin('00000000-0000-7000-8000-000000000001', key, 'x', sha256('x'), ttl, at)).outcome <> 'started' THEN
    RETURN false;
  END IF;
  PERFORM idempotency_complete('00000000-0000-7000-8000-000000000001', key, 204);
  RETURN true;
EXCEPTION WHEN SQLSTATE 'IK006' THEN
  RETURN false;
END
$$;
SELECT setseed(0.53);
CREATE TABLE clients AS
SELECT made_at(first + ttl * (random() * 3 - 1.5)) AS key, ttl, first
FROM (SELECT (ARRAY[interval '1 minute', '1 day', '1 month'])[1 + n % 3] AS ttl, timestamptz '2100-01-15' + random() * interval '60 days' AS first
  FROM generate_series(1, 60) AS n) AS times;
\set runs 'SELECT (SELECT count(*) FROM generate_series(0, 40) AS retry WHERE starts(key, ttl, first + ttl * retry / 10)) AS runs FROM clients'
SELECT min(runs), max(runs) FROM (:runs) AS counts;
RESET idempotency.refuse_late_retries;
DELETE FROM idempotency_keys;
SELECT min(runs) > 1 AS without_the_setting FROM (:runs) AS counts;
DELETE FROM idempotency_keys;
DROP TABLE clients;
DROP FUNCTION made_at, aged, starts;
