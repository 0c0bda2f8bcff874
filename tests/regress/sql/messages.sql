-- The functions behind handle_once. tests/docs/messages runs them through the libraries.
\a \t
CREATE FUNCTION pg_temp.deliver(id text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  key uuid := idempotency_key(VARIADIC ARRAY['billing', id]);
  outcome text := idempotency_begin_message(key, text 'billing', sha256(''), interval '1 day');
BEGIN
  IF outcome = 'started' THEN
    PERFORM idempotency_complete_message(key);
  END IF;
  RETURN outcome;
END
$$;

BEGIN;
SELECT start(1), finish(1); -- another principal's key proves nothing
SET LOCAL app.principal = 'ann';
SELECT pg_temp.deliver('1'), pg_temp.deliver('2'), pg_temp.deliver('1');
SELECT current_setting('app.principal'), current_setting('lock_timeout');
SELECT action, response_status FROM idempotency_keys
WHERE principal_id = idempotency_key('messages');
ROLLBACK;

-- After the cleanup, the principal is there without a key. Looking for it leaves no key behind.
BEGIN;
INSERT INTO principals (id) VALUES (idempotency_key('messages'));
SELECT pg_temp.deliver('1'), pg_temp.deliver('1');
SELECT action FROM idempotency_keys WHERE principal_id = idempotency_key('messages');
ROLLBACK;

-- Nor does it count as an HTTP handler, which must not write after its rollback.
CREATE TEMPORARY TABLE dead_letters (id text);
BEGIN;
INSERT INTO principals (id) VALUES (idempotency_key('messages'));
SELECT pg_temp.deliver('1');
ROLLBACK AND CHAIN;
INSERT INTO dead_letters VALUES ('1');
COMMIT;
TABLE dead_letters;

-- A principal that is there is also found on a server that hides its extensions.
BEGIN;
INSERT INTO principals (id) VALUES (idempotency_key('messages'));
REVOKE SELECT ON pg_extension FROM PUBLIC;
SET LOCAL ROLE regress_services;
SELECT pg_temp.deliver('1');
ROLLBACK;

-- If the principal cannot be added, the message does not run, and the error says which row it needs.
BEGIN;
SET LOCAL client_min_messages = error;
ALTER TABLE principals ADD CHECK (false) NOT VALID;
SELECT try($$SELECT pg_temp.deliver('1')$$);
SELECT left(try($$SELECT pg_temp.deliver('1')$$, 'regress_services'), 27);
ROLLBACK;
