-- Who the principal of idempotency_open is, and how a new one is added.
\a \t
\set SHOW_CONTEXT never
CREATE ROLE regress_service IN ROLE idempotency_app;
CREATE TABLE before AS SELECT id FROM principals;
GRANT INSERT ON principals TO idempotency_app;
SET ROLE regress_service;
-- A new user gets a principal in a transaction of its own.
SELECT open(1, '{"user": "4711", "create_principal": false}');
SELECT open(1, '{"user": "4711"}');
SELECT open(1, '{"user": "4711"}'), close('{"status": 200}', '"without a tenant"');
SELECT principal_id = idempotency_key('user', '4711') FROM idempotency_keys;
-- Each tenant has keys of its own, also if the user has a UUID, in whichever case.
SELECT open(1, '{"user": "4711", "tenant": "a"}');
SELECT open(1, '{"user": "4711", "tenant": "a"}'), close('{"status": 200}', '"of a"');
SELECT open(1, '{"user": "4711", "tenant": "a"}'), open(1, '{"user": "4711"}');
SELECT open(1, '{"user": "0A000000-0000-7000-8000-000000000001", "tenant": "a"}'),
  current_setting('app.principal')::uuid = idempotency_key('user', 'a', '0a000000-0000-7000-8000-000000000001');
RESET ROLE;
-- Without the privilege the client gets a 401, and the log has the remedy.
BEGIN;
REVOKE INSERT ON principals FROM idempotency_app;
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
