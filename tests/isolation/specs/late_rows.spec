# Rows that come after begin was called: from a first request that outlives its ttl, or from a program that writes the table without our functions.
# start and the other functions are those of tests/regress/helpers.sql.
teardown { DELETE FROM idempotency_keys; }

session first
step first       { BEGIN; SELECT start(1); }
step first_ends  { SELECT finish(1, 201, '"done"'); COMMIT; }

session writer
step write       { BEGIN; INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at, state, response_status) VALUES ('00000000-0000-7000-8000-000000000001', key(1), 'orders.create', sha256('x'), now() + interval '1 hour', 'completed', 204); }
step lock_table  { BEGIN; LOCK TABLE idempotency_keys IN SHARE MODE; }
step lock        { BEGIN; SELECT FROM principals WHERE id = '00000000-0000-7000-8000-000000000001' FOR UPDATE; }
step writer_ends { COMMIT; }

# waits.spec says why a step that sets lock_timeout also sets statement_timeout.
session repeat
step next_year   { SELECT start(1, at => now() + interval '1 year'); }
step snapshot    { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idempotency_keys; }
step impatient   { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT try('SELECT start(1)'); }
step patient     { SET LOCAL lock_timeout = 0; SELECT try('SELECT start(1)'); }
step repeat_ends { ROLLBACK; }

# A lock on the table, such as that of CREATE INDEX, is not a request in progress. This is the first call of the session, which waits while it makes its plan.
permutation lock_table impatient(*) patient writer_ends repeat_ends
# The row has expired when the retry sees it. But both ran at the same time, so the retry gets the response and has no second effect.
permutation first next_year first_ends
# The response came after the snapshot of a repeatable read transaction: 40001. A new transaction sees it.
permutation snapshot first first_ends patient repeat_ends
# An uncommitted row makes begin wait at the primary key: IK001 after lock_timeout, else a replay.
permutation write impatient(*) patient writer_ends repeat_ends
# A locked principal holds up the foreign key's check: 55P03 stays 55P03, it is worth a retry.
permutation lock impatient(*) patient writer_ends repeat_ends
