# A retry that comes while the first request runs. start, finish and the other functions are those of tests/regress/helpers.sql.
teardown { DELETE FROM idempotency_keys; }

session first
step first         { BEGIN; SELECT start(1); }
step twice         { SELECT start(1); }
step first_works   { SELECT FROM pg_sleep(0.1); }
step first_ends    { SELECT finish(1, 201, '"done"'); COMMIT; }
step first_fails   { ROLLBACK; }

# After ten seconds, the default of idempotency.wait_timeout would end a wait with the same result as
# the shorter limit that a step sets. So statement_timeout fails such a step before that.
session repeat
step repeat        { BEGIN; SELECT start(1); }
step impatient     { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT try('SELECT start(1)'); }
step wait_timeout  { SET LOCAL lock_timeout = 0; SET LOCAL idempotency.wait_timeout = '10ms'; SELECT try('SELECT start(1)'); }
step long_limit    { BEGIN; SET LOCAL lock_timeout = '1h'; SET LOCAL idempotency.wait_timeout = '1ms'; SELECT start(1); }
step lock_timeout  { SHOW lock_timeout; }
step patient       { SET LOCAL lock_timeout = 0; SELECT start(1); }
step repeat_ends   { ROLLBACK; }

session other
step other_request { SELECT start(1, 'y'); }
step steal         { SELECT left(try('SELECT finish(1)'), 5) AS error; }
step find          { SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text); }
step refuse        { SELECT refuse(1, 404, '"late"'); }

# It waits, and then replays. A second begin in the first transaction is told in_progress, and gives up nothing.
permutation first twice repeat first_ends repeat_ends
# Another request under the same key waits as well, and is told reuse.
permutation first other_request first_ends
# The first request rolls back, and the retry starts.
permutation first repeat first_fails repeat_ends
# The wait ends with lock_timeout, or with idempotency.wait_timeout if that is 0.
permutation first impatient(*) wait_timeout(*) lock_timeout first_ends patient repeat_ends
# lock_timeout also decides if it is the longer of the two.
permutation first long_limit first_works first_ends repeat_ends
# Nobody else completes the key. save_final waits too, and returns the stored response.
permutation first steal refuse first_ends repeat repeat_ends
# Looking a key up waits for nobody.
permutation first find first_ends find
