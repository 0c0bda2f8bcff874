-- Each function that has to know an unknown outcome agrees with idempotency_state_of_attempt, in every state of a key.
\a \t
SET jit = off; -- earlier tests leave a large table, so PostgreSQL would compile the statements of each loop
\set user '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION undone(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result text;
BEGIN
  EXECUTE query || ' FROM idempotency_keys' INTO result;
  RAISE SQLSTATE 'IK000';
EXCEPTION WHEN SQLSTATE 'IK000' OR object_not_in_prerequisite_state THEN
  RETURN coalesce(result, 'false');
END
$$;

-- A key of format 4 has no takeover_seconds, so this session's five minutes apply to it.
CREATE FUNCTION judge(status integer, first_status integer, minutes integer, own_minutes integer,
  OUT state text, OUT says_unknown boolean[], OUT retry text)
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM attempt(1, 1);
  UPDATE idempotency_keys
  SET response_status = status, created_at = clock_timestamp() - make_interval(mins => minutes),
    response_body = jsonb_strip_nulls(
      response_body || jsonb_build_object('first_status', first_status, 'takeover_seconds', 60 * own_minutes));
  state := undone('SELECT idempotency_state_of_attempt(response_status, response_body, created_at, idempotency_silent_since())');
  says_unknown := ARRAY(SELECT undone(format('SELECT (%s)::text', test)) FROM unnest(ARRAY[
    'EXISTS (SELECT FROM idempotency_unknown_outcomes())',
    '(idempotency_open_cases()).cases = 1',
    '(idempotency_lookup(principal_id::text, key::text)).outcome = ''unknown''',
    'idempotency_prolong_cases(''30 days'') = 1',
    'idempotency_release(principal_id, key)',
    'idempotency_release_case(principal_id, key, created_at)',
    'idempotency_resolve(principal_id, key, 204) IS NOT NULL',
    'idempotency_resolve_case(principal_id, key, created_at, 204)']) AS test);
  retry := attempt(1, 2);
  DELETE FROM idempotency_keys;
END
$$;
CREATE TEMP TABLE judged AS
SELECT * FROM unnest('{100, 101}'::integer[]) AS status, unnest('{NULL, 201, 307, 408, 499, 500, 599}'::integer[]) AS first_status,
  unnest('{3, 10}'::integer[]) AS minutes, unnest('{NULL, 2, 60}'::integer[]) AS own_minutes,
  judge(status, first_status, minutes, own_minutes);
SELECT count(*), bool_and(((state = 'unknown') = ALL (says_unknown || (retry LIKE '%unknown'))) IS TRUE) FROM judged;
-- After a response, time plays no part.
SELECT DISTINCT status, first_status, state, retry FROM judged WHERE first_status IS NOT NULL ORDER BY 1, 2;
-- Without a response, a request runs until both its own takeover_after and this session's have passed.
SELECT status, minutes, own_minutes, state, retry FROM judged WHERE first_status IS NULL ORDER BY 1, 2, 3;

-- The claim records that setting.
SET idempotency.takeover_after = '1 hour';
SELECT attempt(1, 1), mark(1, 1), age(1);
RESET idempotency.takeover_after;
SELECT outcome, idempotency_release(principal_id, stored_key) FROM idempotency_lookup(:user, key(1)::text);

-- A stored response is no case, whatever its members are.
SELECT attempt(2, 1), left(end_attempt(1, 200, body => '{"first_status": "x", "takeover_seconds": "y"}'), 6);
SELECT cases, (SELECT count(*) FROM idempotency_unknown_outcomes()) FROM idempotency_open_cases();

-- The cleanup gives one warning for all batches. It meets no running attempt, because such a key has not expired.
CREATE PROCEDURE add_expired(states text[]) LANGUAGE sql AS $$
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, response_status, response_body, expires_at)
  SELECT '00000000-0000-7000-8000-000000000001', key(100 + row_number() OVER ()::integer), 'a', sha256('a'), status,
    jsonb_strip_nulls(jsonb_build_object('first_status', first_status)), now() - interval '1 week'
  FROM judged
  WHERE state = ANY (states)
$$;
SET client_min_messages = warning;
DELETE FROM idempotency_keys WHERE key = key(1);
UPDATE idempotency_keys SET expires_at = now() - interval '1 week';
CALL add_expired('{free, finished}');
CALL idempotency_cleanup(5);
CALL add_expired('{unknown}');
SELECT count(*) FROM idempotency_keys;
CALL idempotency_cleanup(5);
CALL idempotency_cleanup(5);
SELECT count(*) FROM idempotency_keys;

DROP ROUTINE judge, undone, add_expired;
