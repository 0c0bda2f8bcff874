-- A handler deletes the principal of its own request, and the foreign key takes the running key along.
\a \t
\set SHOW_CONTEXT never
\set known '''{"create_principal": false}'''
\set user '''00000000-0000-7000-8000-000000000001'''
\set leave 'DELETE FROM principals WHERE id = ':user
\set come_back 'INSERT INTO principals VALUES (':user')'
-- It commits if its retry cannot add the principal again. Nothing is stored, and the retry gets a 401.
BEGIN;
SELECT open(1, :known);
SAVEPOINT handler;
:leave;
SELECT close('{"status": 200}', '{"deleted":true}');
COMMIT;
SELECT open(1, :known), (SELECT count(*) FROM idempotency_keys);
:come_back;
-- Each kind of response ends as it would if the principal had stayed.
CREATE FUNCTION reply(request jsonb, response jsonb, deletes boolean) RETURNS text LANGUAGE sql AS $$
  SELECT open(1, request);
  DELETE FROM principals WHERE deletes AND id = '00000000-0000-7000-8000-000000000001';
  SELECT close(response, '"done"');
$$;
SELECT response, left(deleted, 10), deleted = try(format('SELECT reply(%L, %L, false)', request, response))
FROM (VALUES
    ('{}', '{"status": 204}'),
    ('{}', '{"status": 200, "headers": {"Content-Type": "text/html"}}'),
    ('{}', '{"status": 303, "headers": {"Location": "/goodbye"}, "cookies": ["session="]}'),
    ('{}', '{"status": 200, "secret": true}'),
    (jsonb_build_object('form_keys', ARRAY[key(1)], 'by_script', true), '{"status": 200}'),
    ('{}', '{"status": 307}'),
    ('{}', '{"status": 422}'),
    ('{}', '{"status": 500}')) AS cases (more, response),
  jsonb_concat(more, :known) AS request,
  try(format('SELECT reply(%L, %L, true)', request, response)) AS deleted;
-- A retry that could add the principal would run the handler again, so the request fails and says why.
SELECT try($$SELECT reply('{}', '{"status": 204}', true)$$);
SELECT try($$SELECT reply('{}', '{"status": 422}', true)$$);
BEGIN;
GRANT SELECT, DELETE ON principals TO regress_services;
SELECT left(try($$SELECT reply('{}', '{"status": 204}', true)$$, 'regress_services'), 5);
-- The role cannot add a row to a table that the application has extended.
ALTER TABLE principals ADD name text;
REVOKE INSERT ON principals FROM regress_services;
SELECT try($$SELECT reply('{}', '{"status": 204}', true)$$, 'regress_services');
ROLLBACK;
-- No role can add an account that needs more than an id.
BEGIN;
ALTER TABLE principals ADD email text NOT NULL DEFAULT '';
ALTER TABLE principals ALTER email DROP DEFAULT;
SELECT try($$SELECT reply('{}', '{"status": 204}', true)$$);
ROLLBACK;
-- The later steps of a request need the principal, and the callers of the older functions add principals themselves.
SELECT try($$SELECT reply('{"step": "leave", "create_principal": false}', '{}', true)$$);
BEGIN;
SELECT start(1);
:leave;
SELECT try('SELECT finish(1)');
SELECT try(format('SELECT idempotency_end_request(%L, key(1)::text, 204)', :user));
ROLLBACK;
-- A key that is deleted in another way is still an error.
BEGIN;
SELECT open(1, :known);
DELETE FROM idempotency_keys;
SELECT try($$SELECT close('{"status": 204}')$$);
ROLLBACK;

-- With own commits, a mark cannot tell whose key its transaction has deleted.
SELECT attempt(1, 11);
BEGIN;
:leave;
SELECT try('SELECT mark(1, 11, false)');
ROLLBACK;
-- If the handler hides that error, its success is not sent or stored, and the retry runs.
SELECT end_attempt(11, 204, '{"sqlstates": ["IK008"]}'), attempt(1, 12);
-- After a mark the handler can delete its user, and the client gets its response.
SELECT mark(1, 12);
:leave;
SELECT end_attempt(12, 204);
:come_back;
-- A mark on a second connection would wait for the transaction that deletes the user, so its wait has a limit.
BEGIN;
CREATE FUNCTION show_limit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE '%', current_setting('lock_timeout'); RETURN NULL; END$$;
SELECT attempt(2, 21), attempt(3, 31);
CREATE TRIGGER show_limit AFTER UPDATE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION show_limit();
SELECT mark(2, 21), current_setting('lock_timeout');
SET LOCAL lock_timeout = '2s';
SELECT mark(3, 31), current_setting('lock_timeout');
ROLLBACK;
-- Somebody else deletes the user, so the write of the handler is refused.
SELECT attempt(1, 13);
:leave;
SELECT left(try('SELECT mark(1, 13)'), 5), end_attempt(13, 204, '{"sqlstates": ["IK008"]}');
:come_back;
DROP FUNCTION reply;
