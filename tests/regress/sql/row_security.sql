-- The policies of the manual, forced on a service whose role owns the table.
\a \t
\set SHOW_CONTEXT never
SELECT relowner::regrole AS owner FROM pg_class WHERE relname = 'idempotency_keys' \gset
CREATE ROLE regress_shop IN ROLE regress_services, regress_workers;
CREATE PROCEDURE give_to(owner regrole) LANGUAGE plpgsql AS $$
DECLARE
  routine regprocedure;
BEGIN
  EXECUTE format('ALTER TABLE idempotency_keys OWNER TO %s', owner);
  FOR routine IN SELECT oid FROM pg_proc WHERE proname LIKE 'idempotency%' AND prosecdef LOOP
    EXECUTE format('ALTER ROUTINE %s OWNER TO %s', routine, owner);
  END LOOP;
END
$$;
CALL give_to('regress_shop');
ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own_keys ON idempotency_keys TO regress_services
USING (principal_id = nullif(current_setting('app.principal', true), '')::uuid);
CREATE POLICY all_keys ON idempotency_keys FOR SELECT TO regress_workers USING (true);
SET ROLE regress_shop;
-- The transaction of a handler has no app.principal, or one of its own, which stays.
SELECT attempt(1, 11);
BEGIN;
SET LOCAL app.principal = '00000000-0000-7000-8000-000000000002';
SELECT mark(1, 11), current_setting('app.principal');
COMMIT;
SELECT mark(1, 11);
SELECT end_attempt(11, 500);
-- An operator releases the key that the list shows.
SELECT idempotency_release(principal_id, key), current_setting('app.principal') FROM idempotency_unknown_outcomes();
SELECT attempt(1, 12), end_attempt(12, 201);
-- COMMIT refuses an open key, also if the handler has chosen another principal.
BEGIN;
SELECT open(2);
SET LOCAL app.principal = '00000000-0000-7000-8000-000000000002';
\set VERBOSITY sqlstate
COMMIT;
\set VERBOSITY default
-- A handler sees the application's own app.principal, which need not be a UUID, and so does COMMIT.
SET app.principal = 'ann';
BEGIN;
SELECT open(23), current_setting('app.principal');
SAVEPOINT handler;
SELECT left(close('{"status": 201}', '{}'), 10), current_setting('app.principal');
COMMIT;
BEGIN;
SELECT open(24);
SAVEPOINT handler;
SELECT close('{"status": 409}', '{}');
ROLLBACK TO handler;
SELECT left(close('{"status": 409, "undone": true}', '{}'), 10), current_setting('app.principal');
COMMIT;
SELECT left(open(23), 8), left(open(24), 8);
SET app.principal = '00000000-0000-7000-8000-000000000001';
DELETE FROM idempotency_keys WHERE key IN (key(23), key(24));
RESET app.principal;
-- The principal of an earlier request in the same transaction is not the application's own value.
BEGIN;
SELECT open(25), left(close('{"status": 201}', '{}'), 10);
SELECT open(25, '{"user": "00000000-0000-7000-8000-000000000002"}'), current_setting('app.principal');
ROLLBACK;
-- The owner erases a person, unless a policy could still hide one of their keys.
BEGIN;
SELECT erased, current_setting('app.principal') FROM idempotency_erase('00000000-0000-7000-8000-000000000001');
CREATE POLICY only_some ON idempotency_keys AS RESTRICTIVE USING (action <> 'secret');
SELECT left(try($$SELECT idempotency_erase('00000000-0000-7000-8000-000000000001')$$), 5);
ROLLBACK;
RESET ROLE;
-- The owner only migrates, and the service has another role. No policy shows the owner a key.
SELECT to_regproc('idempotency_delete_expired') IS NOT NULL AS is_sql_only \gset
CREATE ROLE regress_service IN ROLE regress_services;
REVOKE regress_services, regress_workers FROM regress_shop;
CREATE POLICY expired_keys ON idempotency_keys TO regress_shop USING (expires_at < now());
SET ROLE regress_service;
BEGIN;
SELECT open(2);
\set VERBOSITY sqlstate
COMMIT;
\set VERBOSITY default
BEGIN;
SELECT open(2), close_with(201);
COMMIT;
SELECT attempt(3, 13);
SELECT try('SELECT mark(3, 13)') ~ CASE WHEN :'is_sql_only' THEN '^42501 . row-level security hides the keys' ELSE '^marked$' END;
RESET ROLE;
DROP POLICY expired_keys ON idempotency_keys;
GRANT regress_services, regress_workers TO regress_shop;
DROP ROLE regress_service;
-- The cleanup deletes the expired keys. In PL/pgSQL it cannot pass the policies, so it asks for one, whatever their text looks like.
ALTER POLICY own_keys ON idempotency_keys
USING (principal_id = nullif(current_setting('app.principal', true), '')::uuid OR current_setting('app.support', true) = 'on');
UPDATE idempotency_keys SET expires_at = '2020-01-01';
\set ECHO none
\if :is_sql_only
SELECT substring(try('SELECT idempotency_delete_expired(1)') FROM '^42501 .*(CREATE POLICY [^;]*;)') AS remedy \gset
:remedy
\endif
\set ECHO all
SET ROLE regress_shop;
CALL idempotency_cleanup();
RESET ROLE;
-- An exception for the owner is enough too.
SET client_min_messages = warning;
DROP POLICY IF EXISTS expired_keys ON idempotency_keys;
ALTER POLICY own_keys ON idempotency_keys USING (principal_id IN (SELECT id FROM principals WHERE false) OR CURRENT_USER = 'regress_shop');
GRANT SELECT ON principals TO regress_shop;
SELECT add_keys(2, '-1 day');
CALL idempotency_cleanup();
SELECT count(*) FROM idempotency_keys;
REVOKE SELECT ON principals FROM regress_shop;
DROP POLICY own_keys ON idempotency_keys;
DROP POLICY all_keys ON idempotency_keys;
ALTER TABLE idempotency_keys DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY;
CALL give_to(:'owner');
DROP PROCEDURE give_to;
DROP ROLE regress_shop;
DELETE FROM idempotency_keys;
