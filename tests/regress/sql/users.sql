-- The principal of idempotency_open, and how a new one is added.
\a \t
\set SHOW_CONTEXT never
CREATE ROLE regress_service IN ROLE regress_services;
CREATE TABLE before AS SELECT id FROM principals;
SET ROLE regress_service;
-- A new user gets a principal in a transaction of its own.
SELECT open(1, '{"user": "4711", "create_principal": false}');
-- An empty id is no user, or all visitors would share their responses.
SELECT try(format('SELECT open(1, %L)', sender)) FROM unnest(ARRAY['{"user": ""}', '{"user": "", "tenant": "a"}', '{"user": "", "guest": true}']) AS sender;
SELECT open(1, '{"user": "4711"}');
SELECT open(1, '{"user": "4711"}'), close('{"status": 200}', '"without a tenant"');
SELECT principal_id = idempotency_key('user', '4711') FROM idempotency_keys;
-- Each tenant has keys of its own, also if the user has a UUID, in whichever case.
SELECT open(1, '{"user": "4711", "tenant": "a"}');
SELECT open(1, '{"user": "4711", "tenant": "a"}'), close('{"status": 200}', '"of a"');
SELECT open(1, '{"user": "4711", "tenant": "a"}'), open(1, '{"user": "4711"}');
SELECT open(1, '{"user": "0A000000-0000-7000-8000-000000000001", "tenant": "a"}'),
  current_setting('app.principal')::uuid = idempotency_key('user', 'a', '0a000000-0000-7000-8000-000000000001');
-- All guests share one principal, and each has keys of its own. They keep their time and their version.
SELECT open(2, '{"user": "first", "guest": true}'), current_setting('app.principal')::uuid = idempotency_key('guests');
SELECT open(2, '{"user": "first", "guest": true}'), close('{"status": 200}', '1');
SELECT open(2, '{"user": "second", "guest": true}'), close('{"status": 200}', '2');
SELECT open(2, '{"user": "first", "guest": true}');
SELECT count(*), bool_and(left(key::text, 15) = left(key(2)::text, 15)) FROM idempotency_keys WHERE principal_id = idempotency_key('guests');
SELECT key FROM idempotency_keys WHERE principal_id = idempotency_key('guests') AND response_body = '1';
-- A guest cannot pose as a user, and each tenant has guests of its own.
SELECT open(1, '{"user": "4711", "guest": true}'), close('{"status": 200}', '3');
SELECT open(2, '{"user": "first", "guest": true, "tenant": "a"}'), current_setting('app.principal')::uuid = idempotency_key('guests', 'a');
RESET ROLE;
-- A table that the application has extended needs the privilege. Without it the client gets a 401, and the log has the remedy.
BEGIN;
ALTER TABLE principals ADD name text;
REVOKE INSERT ON principals FROM regress_services;
SET LOCAL ROLE regress_service;
SELECT open(1, '{"user": "new"}');
RESET ROLE;
GRANT INSERT ON principals TO regress_service;
SET LOCAL ROLE regress_service;
SELECT open(1, '{"user": "new"}');
ROLLBACK;
-- The users of an application are never added to.
BEGIN;
ALTER TABLE principals RENAME TO users;
SELECT open(1, '{"user": "new"}');
ROLLBACK;
DELETE FROM principals WHERE id NOT IN (SELECT id FROM before);
DROP TABLE before;
DROP ROLE regress_service;
