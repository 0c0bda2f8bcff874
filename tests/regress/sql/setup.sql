-- The extension, the tables by their migrations, and what the tests share. Runs first.
\a \t
SET client_min_messages = warning;
-- Roles belong to the whole server, so teardown may drop only those that this run creates.
CREATE TABLE created_roles AS
SELECT name FROM unnest(ARRAY['idempotency_owner', 'regress_services', 'regress_workers']) AS name
WHERE to_regrole(name) IS NULL;
\getenv source PG_ABS_SRCDIR
\set migration `sed '/^-- +goose Down/,$d' :'source'/../../migrations/00001_principals.sql`
:migration
\set migration `sed '/^-- +goose Down/,$d' :'source'/../../migrations/00002_idempotency_keys.sql`
:migration
\set migration `sed '/^-- +goose Down/,$d' :'source'/../../migrations/00003_functions.sql`
:migration
\set ECHO none
\i :source/helpers.sql
\set ECHO all
-- Of tables the extension holds none: dumps carry them.
SELECT count(*) FROM pg_depend JOIN pg_extension ON pg_extension.oid = refobjid JOIN pg_class ON pg_class.oid = objid
WHERE extname = 'pg_idempotency' AND deptype = 'e' AND classid = 'pg_class'::regclass AND relkind <> 'v';
-- PUBLIC may run the functions that read no key, and the steps of the cleanup, which run with the rights of their caller.
SELECT pg_proc.oid::regprocedure FROM pg_proc JOIN pg_depend ON objid = pg_proc.oid JOIN pg_extension ON pg_extension.oid = refobjid
WHERE extname = 'pg_idempotency' AND has_function_privilege('public', pg_proc.oid, 'EXECUTE') ORDER BY proname;
