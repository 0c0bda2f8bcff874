# idempotency_open and idempotency_close in several sessions. open and close are those of tests/regress/protocol_helpers.sql.
teardown { DELETE FROM idempotency_keys; }

session first
step first         { BEGIN; SELECT open(1); }
step first_ends    { SELECT close_with(201); COMMIT; }
step first_fails   { ROLLBACK; }
step card          { BEGIN; SELECT open_step('card'); }
step card_closes   { SELECT close_with(200); }
step card_commits  { COMMIT; }

# waits.spec says why a step that sets lock_timeout also sets statement_timeout.
session second
step copy          { BEGIN; SELECT open(1); }
step impatient     { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT open(1); }
step goes_on       { SELECT 'the transaction has not failed' AS note; }
step inner_step    { BEGIN; SELECT open_step('inner'), close_with(200); COMMIT; }
step wallet        { BEGIN; SELECT open_step('wallet', 'y'), close_with(200); }
step hasty_step    { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT open_step('hasty'), close_with(200); }
step second_ends   { ROLLBACK; }

# A copy waits, and then replays. The end of its wait is a response, not an error.
permutation first copy first_ends second_ends
permutation first impatient(*) goes_on second_ends first_fails
# A step does not wait for another one that is still running.
permutation card inner_step card_closes card_commits
# Of two requests with different first steps, one gets the key.
permutation card card_closes wallet card_commits second_ends
permutation card card_closes hasty_step(*) second_ends card_commits
# Of two copies that have done their steps, one stores the response.
permutation card card_closes card_commits first copy first_ends second_ends
permutation card card_closes card_commits first impatient(*) second_ends first_fails
permutation card card_closes card_commits first copy first_fails second_ends
