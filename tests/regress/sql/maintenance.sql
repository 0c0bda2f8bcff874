-- idempotency_cleanup deletes expired keys in batches; idempotency_stats says what is in the table.
\a \t
SELECT add_keys(25, '-1 hour'), add_keys(5, '1 hour');
CALL idempotency_cleanup(batch_size => 10);
CALL idempotency_cleanup();
SELECT count(*) FROM idempotency_keys;
-- A retry may still wait for the request whose key has just expired.
SELECT add_keys(1, '-30 minutes');
SET idempotency.wait_timeout = '1h';
CALL idempotency_cleanup();
RESET idempotency.wait_timeout;
CALL idempotency_cleanup();
-- The batch size may be a setting.
SET idempotency.cleanup_batch_size = 1;
SELECT add_keys(250, '-1 hour');
CALL idempotency_cleanup();
RESET idempotency.cleanup_batch_size;
-- In a repeatable read session as well, and lock_timeout stays what it was.
SET default_transaction_isolation = 'repeatable read';
SET lock_timeout = '1h';
SELECT add_keys(4, '-1 hour');
CALL idempotency_cleanup(2);
SHOW lock_timeout;
RESET lock_timeout;
RESET default_transaction_isolation;
-- Old planner statistics make no difference: no key had expired at the last ANALYZE.
DELETE FROM idempotency_keys;
SELECT add_keys(60000, '1 hour');
VACUUM ANALYZE idempotency_keys;
UPDATE idempotency_keys SET expires_at = now() - interval '1 hour';
SELECT add_keys(1, '1 hour');
CALL idempotency_cleanup();
-- Statistics of the table.
SELECT add_keys(2, '1 hour'), add_keys(4, '-20 years');
ANALYZE idempotency_keys;
SELECT keys, expired, earliest_expiry < now() - interval '19 years', table_bytes > 0, index_bytes > 0 FROM idempotency_stats();
-- A search that takes too long gives no count. Here a policy makes it slow.
BEGIN;
SELECT add_keys(1, '-1 minute');
CREATE FUNCTION slowly() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2.1); RETURN true; END';
ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY;
CREATE POLICY slow ON idempotency_keys USING (slowly());
SET LOCAL enable_seqscan = off;
SET LOCAL ROLE regress_workers;
SELECT keys, expired IS NULL, earliest_expiry IS NULL FROM idempotency_stats();
ROLLBACK;
TRUNCATE idempotency_keys;
