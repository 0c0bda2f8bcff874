# The races of mark, takeover and end. The functions are those of tests/regress/protocol_helpers.sql.
setup { CREATE TABLE sales (n integer); }
teardown { DELETE FROM idempotency_keys; DROP TABLE sales; }

# The library of the first request.
session first
setup              { SELECT attempt(1, 11); }
step is_silent     { SELECT age(1); }
step succeeds      { SELECT end_attempt(11, 200); }
step fails         { SELECT end_attempt(11, 500); }
step begin_to_end  { BEGIN; SELECT end_attempt(11, 200); }
step end_commits   { COMMIT; }
step count_sales   { SELECT count(*) FROM sales; }

# Two connections of its handler.
session handler
step writes        { BEGIN; INSERT INTO sales VALUES (1); }
step marks         { SELECT mark(1, 11, false); }
step commits       { COMMIT; }
step rolls_back    { ROLLBACK; }

session parallel
step writes_too    { BEGIN; INSERT INTO sales VALUES (2); }
step writes_strict { BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO sales VALUES (2); SAVEPOINT idempotency_mark; }
step marks_too     { SELECT mark(1, 11, false); }
step undoes_mark   { ROLLBACK TO SAVEPOINT idempotency_mark; }
step commits_too   { COMMIT; }

session retry
step retries       { SELECT attempt(1, 12); }
step takes_over    { BEGIN; SELECT attempt(1, 12); }
step retry_commits { COMMIT; }
step retry_fails   { ROLLBACK; }

session other_retry
step retries_too   { SELECT attempt(1, 13); }

# A library that marks first has given up on a connection whose transaction is still open.
session lost_claim
step claims_marked { BEGIN; SELECT attempt(2, 21, jsonb_build_object('mark_first', true)); }
step claim_commits { COMMIT; }

session same_attempt
step opens_again   { SELECT attempt(2, 21, jsonb_build_object('mark_first', true)); }
step looks_at_mark { SELECT response_status FROM idempotency_keys WHERE key = key(2); }

session operator
step resolves      { BEGIN; SELECT idempotency_resolve('00000000-0000-7000-8000-000000000001', key(1), 402); }
step releases      { BEGIN; SELECT idempotency_release('00000000-0000-7000-8000-000000000001', key(1)); }
step is_done       { COMMIT; }

session other_operator
step resolves_too  { SELECT split_part(try('SELECT idempotency_resolve(''00000000-0000-7000-8000-000000000001'', key(1), 200)'), ' | ', 3); }
step releases_too  { SELECT idempotency_release('00000000-0000-7000-8000-000000000001', key(1)); }

# A takeover waits for a mark, and happens only if that rolls back.
permutation is_silent writes marks retries commits count_sales
permutation is_silent writes marks retries rolls_back count_sales
# A mark waits for a takeover, and fails only if that commits.
permutation is_silent writes takes_over marks retry_commits commits count_sales
permutation is_silent writes takes_over marks retry_fails commits count_sales
# Only one of two retries takes over.
permutation is_silent takes_over retries_too retry_commits
# The end waits for a mark, and for a takeover.
permutation writes marks fails commits retries
permutation writes marks fails rolls_back retries
permutation is_silent takes_over succeeds retry_commits
# A retry waits for the end, however late that is.
permutation is_silent begin_to_end retries end_commits
# A late write after a failure, before and after the retry.
permutation fails writes marks retries commits count_sales
permutation fails writes takes_over marks retry_commits commits count_sales
# Parallel transactions of one handler both commit. Under a stricter isolation level, the second mark has to be undone.
permutation writes writes_too marks marks_too commits commits_too count_sales succeeds
permutation writes writes_strict marks marks_too commits undoes_mark commits_too count_sales succeeds

# Whoever has the lock on an unknown outcome first decides it: a resolve, a release, or its own response.
permutation writes marks commits fails resolves retries is_done
permutation writes marks commits fails resolves releases_too is_done retries
permutation writes marks commits fails resolves resolves_too is_done retries
permutation writes marks commits fails releases resolves_too is_done retries
permutation writes marks commits is_silent resolves succeeds is_done retries
permutation writes marks commits is_silent begin_to_end resolves_too end_commits retries

# The second open of an attempt waits for the first, and gets the key with its mark.
permutation claims_marked opens_again claim_commits looks_at_mark
