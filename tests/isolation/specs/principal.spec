# A principal that is updated or deleted while a request starts. start and finish are functions of tests/regress/helpers.sql.
teardown { DELETE FROM idempotency_keys; INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000001') ON CONFLICT DO NOTHING; }

# waits.spec says why a step that sets lock_timeout also sets statement_timeout.
session request
step start         { BEGIN; SELECT start(1); }
step impatient     { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT try('SELECT start(1)'); }
step patient       { SET LOCAL lock_timeout = 0; SELECT try('SELECT start(1)'); }
step find          { SELECT status FROM idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text); }
step request_ends  { SELECT finish(1, 201, '"done"'); COMMIT; }
step request_fails { ROLLBACK; }

session account
step update        { BEGIN; UPDATE principals SET id = id; }
step close         { DELETE FROM principals WHERE id = '00000000-0000-7000-8000-000000000001'; }
step lock          { BEGIN; LOCK TABLE principals; }
step tune_keys     { ALTER TABLE idempotency_keys RESET (fillfactor); }
step account_ends  { COMMIT; }

session other
step delete        { DELETE FROM principals WHERE id = '00000000-0000-7000-8000-000000000001'; }
step keys          { SELECT count(*) FROM idempotency_keys; }

# The principal cannot go before the request ends. Its keys go with it.
permutation start delete request_ends keys
# An update holds up nothing. The lock is on its result as well.
permutation update start account_ends delete request_ends keys
# After an update and a DELETE, begin waits for the principal, which is no wait for the key. Then there is none.
permutation update close impatient(*) patient account_ends request_fails
# While a look-up waits for the principals, the server forgets what it knows about the table of keys.
permutation find lock find tune_keys account_ends
