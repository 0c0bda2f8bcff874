-- A page or a redirect that had no effect leaves its key free. In doubt, it is stored.
\a \t
CREATE TABLE notes (id serial, note text UNIQUE);
INSERT INTO notes (note) VALUES ('taken');
CREATE FUNCTION begin_page() RETURNS void LANGUAGE sql AS $$
  DELETE FROM idempotency_keys;
  SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(1)::text, 'notes.create', sha256('x'))
$$;
CREATE FUNCTION end_page(status integer) RETURNS text LANGUAGE sql AS $$
  SELECT idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(1)::text, status, '<form>',
    headers => '{"Content-Type": "text/html", "Location": "/"}');
  SELECT CASE count(*) WHEN 0 THEN 'free' ELSE 'stored' END FROM idempotency_keys
$$;
CREATE FUNCTION after(handler text, status integer) RETURNS text LANGUAGE sql AS $$
  SELECT try(format('SELECT begin_page(); %s; SELECT end_page(%s)', handler, status))
$$;
-- The server's counts of changed rows begin at zero after this.
\set forget 'DO $$ BEGIN PERFORM pg_stat_force_next_flush(); END $$'
:forget;
SELECT after('SELECT FROM notes', 200) AS page, after('SELECT FROM notes', 303) AS redirect;
-- The statement that writes also ends the request.
BEGIN;
SELECT begin_page();
WITH note AS (INSERT INTO notes (note) VALUES ('a') RETURNING id) SELECT end_page(303) FROM note;
SELECT begin_page();
WITH note AS (INSERT INTO notes (note) VALUES ('b') RETURNING id)
SELECT stored FROM note, idempotency_end_with_headers('00000000-0000-7000-8000-000000000001', key(1)::text, 303 + 0 * id, headers => '{"Location": "/"}');
SELECT count(*) FROM idempotency_keys;
ROLLBACK;
-- The form is shown again after a write that failed, or after a lock. The corrected form can use the key.
BEGIN;
SELECT begin_page();
SAVEPOINT handler;
\set VERBOSITY sqlstate
INSERT INTO notes (note) VALUES ('taken');
ROLLBACK TO handler;
SELECT end_page(200);
ROLLBACK;
SELECT after('SELECT FROM notes FOR UPDATE', 200);
SELECT after('SELECT FROM idempotency_keys FOR KEY SHARE', 200);
-- A write beside the one that failed is an effect.
BEGIN;
SELECT begin_page();
SAVEPOINT handler;
INSERT INTO notes (note) VALUES ('new');
SAVEPOINT nested;
INSERT INTO notes (note) VALUES ('taken');
ROLLBACK TO nested;
RELEASE handler;
SELECT end_page(200);
ROLLBACK;
-- So is every other kind of write, also one that keeps no lock.
SELECT handler, after(handler, 200), after(handler, 303) FROM unnest(ARRAY['UPDATE notes SET note = note', 'TRUNCATE notes']) AS handler;
:forget;
SELECT after('CREATE SCHEMA tenant', 200);
:forget;
SELECT after('SELECT lo_create(0)', 200);
:forget;
SET track_counts = off;
SELECT after('CREATE SCHEMA tenant', 200);
RESET track_counts;
-- One write is seen, however many foreign keys the server has checked for the key.
\set write '''INSERT INTO notes (note) VALUES (NULL)'''
BEGIN;
SET LOCAL session_replication_role = replica;
SELECT after(:write, 303), after('SELECT', 303);
ROLLBACK;
BEGIN;
CREATE TABLE resources (id uuid PRIMARY KEY);
ALTER TABLE idempotency_keys ADD FOREIGN KEY (resource_id) REFERENCES resources;
SELECT after(:write, 303), after('SELECT', 303);
ROLLBACK;
BEGIN;
CREATE TABLE users (id uuid PRIMARY KEY) PARTITION BY HASH (id);
CREATE TABLE users_0 PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE users_1 PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO users TABLE principals;
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey, ADD FOREIGN KEY (principal_id) REFERENCES users;
SELECT after(:write, 303), after(:write || ';' || :write, 303);
-- From PostgreSQL 19 on, only some checks run a command, so PL/pgSQL has to take each command for a write.
SELECT after('SELECT', 303) = CASE
  WHEN to_regproc('idempotency_claim') IS NOT NULL AND current_setting('server_version_num')::integer >= 190000 THEN 'stored' ELSE 'free' END;
ROLLBACK;
-- A 304 can follow an UPDATE that has found no row. Without the savepoint of the protocol, the server cannot see that.
\set VERBOSITY sqlstate
DELETE FROM idempotency_keys;
BEGIN;
SELECT open(1);
SAVEPOINT handler;
UPDATE notes SET note = 'new' WHERE note = 'missing';
SELECT close('{"status": 304}');
ROLLBACK;
BEGIN;
SELECT open(1);
SAVEPOINT handler;
SAVEPOINT inner_transaction;
UPDATE notes SET note = 'new' WHERE note = 'taken';
RELEASE inner_transaction;
SAVEPOINT another;
SELECT close('{"status": 304}');
ROLLBACK;
BEGIN;
SAVEPOINT before_open;
SELECT open(1);
UPDATE notes SET note = 'new' WHERE note = 'taken';
SELECT close('{"status": 304}');
ROLLBACK;
-- The question does not read all of pg_class, even where the planner would like to.
CREATE FUNCTION rows_read() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  before bigint := pg_stat_get_xact_tuples_returned('pg_class'::regclass);
BEGIN
  PERFORM idempotency_may_have_written('idempotency_keys');
  RETURN pg_stat_get_xact_tuples_returned('pg_class'::regclass) - before;
END
$$;
:forget;
BEGIN;
SET LOCAL random_page_cost = 100;
DISCARD PLANS;
SELECT begin_page();
SELECT rows_read() AS warm \gset
SELECT rows_read();
ROLLBACK;
DROP FUNCTION rows_read;
DROP FUNCTION begin_page, end_page, after;
DROP TABLE notes;
