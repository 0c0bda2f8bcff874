-- The setting bookkeeping_tables: a transaction that writes only to these tables does not mark. random_bookkeeping.py mixes the ways to write.
\a \t
CREATE TABLE audit (id serial PRIMARY KEY, line text);
CREATE TABLE bills (n integer);
CREATE TABLE "Counters" (n integer);
CREATE SCHEMA tenant;
CREATE TABLE tenant.audit (line text);
CREATE ROLE regress_clerk;
GRANT ALL ON audit, audit_id_seq TO regress_clerk;
-- The counters of the catalogs would otherwise include the statements above.
SELECT FROM pg_stat_force_next_flush();
SELECT attempt(701, 701);
CREATE FUNCTION after(statement text, always boolean DEFAULT false) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  RAISE USING MESSAGE = idempotency_mark('00000000-0000-7000-8000-000000000001', '01890ebf-d400-7b7c-8f89-000000000701',
                                         '01890ebf-d400-7b7c-8f89-000000000701', always);
EXCEPTION WHEN raise_exception THEN
  RETURN CASE WHEN SQLERRM::boolean THEN 'marked' ELSE 'free' END;
END
$$;
SELECT FROM pg_stat_force_next_flush();
\set audit '$$INSERT INTO audit (line) VALUES (''a'');$$'
-- The list is empty by default.
SELECT idempotency_setting('bookkeeping_tables') = '', after(:audit), after(:audit);
-- Names are read as in SQL. One that does not exist exempts nothing.
SET idempotency.bookkeeping_tables = ' AUDIT , public."Counters",missing, no_schema.bills ';
SELECT idempotency_setting('bookkeeping_tables');
SELECT after(:audit), after('INSERT INTO "Counters" VALUES (1)'), after('INSERT INTO bills VALUES (1)'), after(:audit || 'INSERT INTO bills VALUES (1)');
-- mark_effect() marks all the same, and so does a transaction with an id of unknown cause.
SELECT after(:audit, always => true), after('SELECT pg_current_xact_id()');
-- A name means the table that the search path shows.
SELECT after($$INSERT INTO tenant.audit VALUES ('a')$$);
SELECT after('SET LOCAL search_path = tenant, public;' || :audit);
SELECT after($$SET LOCAL search_path = tenant, public; INSERT INTO public.audit (line) VALUES ('a')$$);
-- A role needs no privileges on the schemas of the list.
SET idempotency.bookkeeping_tables = 'tenant.audit, audit';
SELECT after('SET LOCAL ROLE regress_clerk;' || :audit);
-- Without the counters, a change of a catalog would be invisible.
SELECT after('SET LOCAL track_counts = off;' || :audit);
-- The response decides as after a read: the retry runs.
BEGIN;
INSERT INTO audit (line) VALUES ('a');
SELECT mark(701, 701, false);
COMMIT;
SELECT end_attempt(701, 500), attempt(701, 702), (SELECT count(*) FROM audit);
RESET idempotency.bookkeeping_tables;
-- A stored list can be made empty again.
SELECT FROM idempotency_configure('bookkeeping_tables', 'audit');
\c
SELECT idempotency_setting('bookkeeping_tables');
SELECT FROM idempotency_configure('bookkeeping_tables', '');
\c
SELECT idempotency_setting('bookkeeping_tables') = '';
SELECT FROM idempotency_configure('bookkeeping_tables', NULL);
-- A list that makes no sense is refused.
SELECT value, split_part(answer, ' | ', 1), split_part(answer, ' | ', 3)
FROM unnest(ARRAY['a b', 'a,', ',', 'shop.public.audit', '"a', 'a;b']) AS value,
     try(format($$SELECT idempotency_configure('bookkeeping_tables', %L)$$, value)) AS answer;
DELETE FROM idempotency_keys;
DROP FUNCTION after;
DROP TABLE audit, bills, "Counters", tenant.audit;
DROP SCHEMA tenant;
DROP ROLE regress_clerk;
