-- Objects that a caller plants in front of its search_path do not change what a function does. Each planted object gives a wrong result and notes
-- that it was used.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
\set key '''01890ebf-d400-7b7c-8f89-000000000001'''
\set other_key '''01890ebf-d400-7b7c-8f89-000000000002'''
CREATE SCHEMA planted;
CREATE TABLE planted.used (what text);
CREATE TABLE planted.idempotency_keys (LIKE idempotency_keys);
CREATE VIEW planted.pg_locks AS SELECT * FROM pg_catalog.pg_locks WHERE false;
CREATE VIEW planted.pg_stats AS SELECT schemaname, tablename, attname FROM pg_catalog.pg_stats WHERE false;
CREATE VIEW planted.pg_class AS SELECT * FROM pg_catalog.pg_class WHERE false;
CREATE DOMAIN planted.text AS pg_catalog.text CHECK (value IS NULL);
CREATE DOMAIN planted.regclass AS pg_catalog.regclass CHECK (value IS NULL);
-- Operators that always say no, for every type that a column of the table has, and functions with the names and arguments of the server's.
DO $$
DECLARE
  type text;
  operator text;
  signature text;
BEGIN
  FOREACH type IN ARRAY ARRAY['uuid', 'pg_catalog.text', 'timestamptz', 'bytea', 'smallint', 'bigint', 'oid', 'name'] LOOP
    EXECUTE format('CREATE FUNCTION planted.never(%1$s, %1$s) RETURNS boolean LANGUAGE plpgsql AS $f$BEGIN INSERT INTO planted.used VALUES (%1$L); RETURN false; END$f$', type);
    FOREACH operator IN ARRAY ARRAY['=', '<>', '<', '<=', '>', '>='] LOOP
      EXECUTE format('CREATE OPERATOR planted.%1$s (LEFTARG = %2$s, RIGHTARG = %2$s, FUNCTION = planted.never)', operator, type);
    END LOOP;
  END LOOP;
  FOREACH signature IN ARRAY ARRAY['now()', 'clock_timestamp()', 'current_database()', 'pg_relation_size(pg_catalog.regclass)', 'pg_table_size(pg_catalog.regclass)',
    'pg_indexes_size(pg_catalog.regclass)', 'pg_blocking_pids(integer)', 'to_hex(bigint)', 'min(timestamptz)'] LOOP
    EXECUTE format('CREATE FUNCTION planted.%1$s RETURNS integer LANGUAGE plpgsql AS $f$BEGIN INSERT INTO planted.used VALUES (%1$L); RETURN NULL; END$f$', signature);
  END LOOP;
END
$$;
CREATE FUNCTION planted.idempotency_complete(uuid, uuid, integer) RETURNS integer LANGUAGE sql AS 'SELECT 1';
CREATE TEMPORARY TABLE idempotency_keys (LIKE planted.idempotency_keys);
CREATE TEMPORARY TABLE principals (id uuid);
SET search_path = pg_temp, planted, public, pg_catalog;
-- They are in force: this calls one of them.
SELECT key = key FROM (SELECT :key::uuid AS key) AS keys;
DELETE FROM planted.used;
SELECT public.idempotency_fingerprint('POST'::pg_catalog.text, '/'::pg_catalog.text, '{"a": 1.0}'::bytea) OPERATOR(pg_catalog.=)
  sha256('POST' OPERATOR(pg_catalog.||) E'\n/\n{"a":1}'::bytea);
SELECT (public.idempotency_begin(:principal, :key, 'orders.create', sha256('x'))).outcome, public.idempotency_complete(:principal, :key, 200, '{"b": 1, "a": 2}');
SELECT outcome, response_status FROM public.idempotency_begin(:principal, :key, 'orders.create', sha256('x'));
SELECT status, body FROM public.idempotency_begin_request(:principal, :key, 'orders.create', sha256('x'));
SELECT outcome FROM public.idempotency_save_final(:principal, :other_key, 'orders.create', sha256('x'), 404, '{}');
UPDATE public.idempotency_keys SET expires_at = '2020-01-01' WHERE response_status OPERATOR(pg_catalog.=) 404;
SELECT expired, table_bytes IS NOT NULL, index_bytes IS NOT NULL FROM public.idempotency_stats();
SELECT count(*) FROM public.idempotency_waiting;
CALL public.idempotency_cleanup();
-- An expired key is taken over, by a new session too, whose plans are made with the planted objects in sight.
SELECT outcome FROM public.idempotency_save_final(:principal, :other_key, 'orders.create', sha256('x'), 404, '{}');
UPDATE public.idempotency_keys SET expires_at = '2020-01-01' WHERE response_status OPERATOR(pg_catalog.=) 404;
\c
SET search_path = planted, public, pg_catalog;
SELECT (public.idempotency_begin(:principal, :other_key, 'orders.create', sha256('y'))).outcome, public.idempotency_complete(:principal, :other_key, 200, 'null');
SELECT expired FROM public.idempotency_stats();
CALL public.idempotency_cleanup();
SET search_path = '';
SELECT outcome FROM public.idempotency_begin(:principal, :key, 'orders.create', sha256('x'));
RESET search_path;
SELECT count(*), (SELECT count(*) FROM planted.idempotency_keys), (SELECT count(*) FROM planted.used) FROM idempotency_keys;
-- In the extension's own schema the roles of the migration may plant nothing.
SELECT has_schema_privilege('regress_services', 'public', 'CREATE');
SET client_min_messages = warning;
DROP SCHEMA planted CASCADE;
RESET client_min_messages;
DELETE FROM idempotency_keys;
