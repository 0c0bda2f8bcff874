-- Only the extension does this. The functions of sql/portable have other messages, or cannot do it.
\a \t
SELECT try(statement) FROM (VALUES
  ($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', key(1), 'x', sha256('x'), at => '294276-12-31 23:59:59+00')$$),
  ($$CALL idempotency_cleanup()$$),
  ($$SET idempotency.no_such_setting = 1$$)) AS wrong (statement);
-- SQL of another version calls the library with other arguments: an error, never a crash.
CREATE FUNCTION older_begin(uuid, uuid) RETURNS text LANGUAGE c AS '$libdir/pg_idempotency', 'idempotency_begin';
SELECT try('SELECT older_begin(key(1), key(1))');
DROP FUNCTION older_begin;
CREATE FUNCTION older_save(uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) RETURNS jsonb
LANGUAGE c AS '$libdir/pg_idempotency', 'idempotency_save_final';
SELECT try('SELECT older_save(key(1), key(1), ''x'', sha256(''x''), 422, ''1'', NULL, NULL, NULL)');
DROP FUNCTION older_save;
-- A notification is an effect too. One that was rolled back is not.
PREPARE redirect AS
SELECT stored FROM idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(1)::text, 303, headers => '{"Location": "/"}');
BEGIN;
SELECT start(1);
SAVEPOINT handler;
NOTIFY jobs;
ROLLBACK TO handler;
EXECUTE redirect;
SELECT start(1), pg_notify('jobs', 'mail');
EXECUTE redirect;
SELECT abs(response_status) FROM idempotency_keys;
ROLLBACK;
-- The schema may be renamed in the middle of a session.
ALTER SCHEMA public RENAME TO renamed;
SET search_path = renamed;
SELECT start(1), finish(1), start(3), finish(3);
BEGIN;
SELECT idempotency_begin_message(idempotency_key('1'), 'billing', sha256(''), '1 day');
SELECT idempotency_complete_message(idempotency_key('1'));
ROLLBACK;
ALTER SCHEMA renamed RENAME TO public;
RESET search_path;
SELECT start(3);
-- A table that is missing, or another one, is told apart.
ALTER TABLE idempotency_keys RENAME TO kept;
SELECT try(statement) FROM (VALUES ('SELECT start(1)'), ('SELECT idempotency_stats()')) AS wrong (statement);
CREATE TABLE idempotency_keys (principal_id uuid, key uuid);
SELECT try('SELECT start(1)');
DROP TABLE idempotency_keys;
CREATE TABLE idempotency_keys (LIKE kept INCLUDING DEFAULTS);
SELECT try('SELECT start(1)');
DROP TABLE idempotency_keys;
ALTER TABLE kept RENAME TO idempotency_keys;
DELETE FROM idempotency_keys;
-- A setting that was empty before the library was loaded is not valid.
\c
SET idempotency.reuse_status = '';
SELECT try('SELECT idempotency_setting(''reuse_status'')');
-- The owner of the database needs no other right to store a setting.
CREATE ROLE regress_shop_owner;
DO $$ BEGIN EXECUTE format('ALTER DATABASE %I OWNER TO regress_shop_owner', current_database()); END $$;
\c
SET SESSION AUTHORIZATION regress_shop_owner;
SELECT idempotency_configure('key_ttl', '1d');
\c
DO $$ BEGIN EXECUTE format('ALTER DATABASE %I OWNER TO CURRENT_USER', current_database()); END $$;
DROP ROLE regress_shop_owner;
-- The first call of a session checks the extension's version, also for a role that may not read pg_extension.
\c
BEGIN;
REVOKE SELECT ON pg_catalog.pg_extension FROM PUBLIC;
SELECT try('SELECT start(1)', 'regress_services');
ROLLBACK;
-- Somebody drops the functions while the server computes an argument of one of them.
\c
SET client_min_messages = warning;
CREATE FUNCTION drop_the_extension() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  DROP EXTENSION pg_idempotency CASCADE;
  RETURN 'x';
END
$$;
BEGIN;
\set VERBOSITY sqlstate
SELECT idempotency_key(drop_the_extension());
ROLLBACK;
DROP FUNCTION drop_the_extension;
-- A service needs no more than the four privileges on the keys. Its new user is then added as the owner of our principals.
BEGIN;
SET LOCAL client_min_messages = notice;
\set VERBOSITY terse
REVOKE INSERT ON principals FROM regress_services;
CREATE FUNCTION tell_role() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE NOTICE 'as %', CURRENT_USER;
  RETURN NEW;
END
$$;
CREATE TRIGGER tell_role BEFORE INSERT ON principals FOR EACH ROW EXECUTE FUNCTION tell_role();
SET LOCAL ROLE regress_services;
SELECT open(1, '{"user": "new"}'), CURRENT_USER;
ROLLBACK;
