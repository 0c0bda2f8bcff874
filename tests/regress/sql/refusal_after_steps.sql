-- A refusal is final only if its attempt has reached every step that is done.
\a \t
CREATE FUNCTION finish_step(n integer, name text, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT open(n, jsonb_build_object('step', name) || more) || ', ' || left(close('{}', '1'), 6)
$$;
-- What idempotency_close says to a 403 with these members. Nothing stays.
CREATE FUNCTION refusal(n integer, members jsonb, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT try(format(
    $sql$SELECT split_part(close('{"status": 403, "undone": true}'::jsonb || %L), ' ', 1) FROM open(%s, %L)$sql$,
    members, n, more))
$$;
SELECT finish_step(1, 'reserve'), finish_step(1, 'charge item 2');
-- An equal request with another key has more steps.
SELECT finish_step(2, 'ship');
SELECT members, refusal(1, members::jsonb)
FROM unnest(ARRAY[
  '{}',
  '{"final": true}',
  '{"has_effect": true, "steps": []}',
  '{"has_effect": true, "steps": ["reserve"]}',
  '{"has_effect": true, "steps": ["charge item 2"], "resumed": true}',
  '{"has_effect": true, "steps": ["reserve", "charge", "item 2"]}',
  '{"has_effect": true, "steps": ["reserve", "charge item 2"]}',
  '{"has_effect": true, "steps": ["charge item 2", "mail", "reserve"]}',
  '{"has_effect": true}',
  '{"steps": "reserve"}']) AS members;
-- A request without a finished step is refused for good.
SELECT refusal(3, '{}'), refusal(3, '{"steps": []}');
-- A deployment has renamed the action.
SELECT refusal(1, '{"steps": ["reserve"]}', '{"action": "POST /pay"}'),
  refusal(1, '{"steps": ["reserve", "charge item 2"]}', '{"action": "POST /pay"}');
-- A step that has expired would run again, so it is not done.
UPDATE idempotency_keys SET expires_at = now() WHERE action = 'orders.create charge item 2';
SELECT refusal(1, '{"steps": ["reserve"]}');
-- A success is final, whatever it has reached.
SELECT open(2), close('{"status": 201, "steps": []}', '{}');
TRUNCATE idempotency_keys;
-- A step inside of another counts as reached once the outer step is done.
SELECT finish_step(5, 'check');
SELECT idempotency_key(request(5) ->> 'user', key(5)::text, 'step outer') AS outer_key \gset
SELECT open(5, '{"step": "inner"}'), left(close(jsonb_build_object('resource_id', :'outer_key'), '1'), 6);
SELECT refusal(5, '{"steps": ["check"]}'), refusal(5, '{"steps": ["check", "outer"]}');
SELECT finish_step(5, 'outer');
SELECT refusal(5, '{"steps": ["check"]}'), refusal(5, '{"steps": ["check", "outer"]}');
-- The id in a step's result does not make it such a step.
SELECT open(5, '{"step": "ship"}'), left(close('{}', format('{"id": "%s"}', key(5))::bytea), 6);
SELECT refusal(5, '{"steps": ["check", "outer"]}');
TRUNCATE idempotency_keys;
-- After a stored 307, the request has another key than its steps were derived from.
SELECT open(4, jsonb_build_object('action', 'POST /old', 'attempt', key(4), 'mark_first', true), 'old'),
  close('{"status": 307, "headers": {"Location": "/new"}}');
SELECT finish_step(4, 'reserve'), finish_step(4, 'charge');
SELECT refusal(4, '{"steps": ["reserve"]}'), refusal(4, '{"steps": ["reserve", "charge"]}');
TRUNCATE idempotency_keys;
-- A step's own refusal is stored like an error, and no library takes it for a result.
SELECT members, refusal(6, members::jsonb, '{"step": "reserve"}')
FROM unnest(ARRAY[
  '{"final": true}',
  '{"final": true, "undone": false}',
  '{"final": true, "sqlstates": ["40001"]}',
  '{"final": true, "sqlstates": ["57014"]}',
  '{"final": true, "status": 429}',
  '{"final": true, "status": null}']) AS members;
SELECT open(6, '{"step": "reserve"}'), close('{"status": 402, "final": true, "undone": true}', '{"code": "declined"}');
SELECT open(6, '{"step": "reserve"}');
SELECT open(6, '{}', 'another body');
SELECT finished_steps FROM idempotency_unfinished_requests();
SELECT refusal(6, '{"steps": []}'), refusal(6, '{"steps": ["reserve"]}');
TRUNCATE idempotency_keys;
DROP FUNCTION finish_step, refusal;
