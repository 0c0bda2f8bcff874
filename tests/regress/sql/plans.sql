-- Our statements suit what PostgreSQL does around them: cached plans, JIT and deferred constraints.
\a \t
-- The check of the foreign key keeps its plan, so that plan must not scan a table that is small today.
ANALYZE principals;
BEGIN;
SELECT seq_scan AS before FROM pg_stat_xact_user_tables WHERE relname = 'principals' \gset
SELECT attempt(1, 11), open(2), left(close_with(201), 6);
SELECT seq_scan - :before FROM pg_stat_xact_user_tables WHERE relname = 'principals';
ROLLBACK;

-- With enable_seqscan off, a scan in the owner's trigger looks expensive enough for JIT.
CREATE FUNCTION refuse_jit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  ASSERT current_setting('enable_seqscan') = 'on' OR current_setting('jit') = 'off', 'JIT is on';
  RETURN NULL;
END
$$;
CREATE TRIGGER refuse_jit AFTER INSERT OR UPDATE OR DELETE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION refuse_jit();
SET jit = on;
\set VERBOSITY terse
SELECT attempt(1, 11), mark(1, 11), left(end_attempt(11, 201), 6);
SELECT attempt(2, 21, '{"mark_first": true}'), attempt(2, 21, '{"mark_first": true}');
SELECT open(3), left(close_with(201), 6);
BEGIN;
SELECT open(4), close_with(304);
ROLLBACK;
DROP TRIGGER refuse_jit ON idempotency_keys;
DROP FUNCTION refuse_jit;

-- Marking first also works if the foreign key is deferred.
ALTER TABLE idempotency_keys ALTER CONSTRAINT idempotency_keys_principal_id_fkey DEFERRABLE INITIALLY DEFERRED;
SELECT attempt(5, 51, '{"mark_first": true}');
ALTER TABLE idempotency_keys ALTER CONSTRAINT idempotency_keys_principal_id_fkey NOT DEFERRABLE;
DELETE FROM idempotency_keys;
