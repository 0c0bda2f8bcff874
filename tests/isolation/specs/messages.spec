# The first two messages of a database both try to add the principal that all messages share.
setup
{
  CREATE FUNCTION deliver(n integer) RETURNS text LANGUAGE plpgsql AS $$
  DECLARE
    outcome text := idempotency_begin_message(key(n), 'billing', sha256(''), '1 day');
  BEGIN
    IF outcome = 'started' THEN
      PERFORM idempotency_complete_message(key(n));
    END IF;
    RETURN outcome;
  END
  $$;
}
teardown { DELETE FROM principals WHERE id = idempotency_key('messages'); DROP FUNCTION deliver; }

session first
step delivers   { BEGIN; SELECT deliver(1); }
step commits    { COMMIT; }
step rolls_back { ROLLBACK; }

# waits.spec says why a step that sets lock_timeout also sets statement_timeout.
session second
step duplicate  { SELECT deliver(1); }
step other      { SELECT deliver(2); }
step impatient  { BEGIN; SET LOCAL lock_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT try('SELECT deliver(2)'); COMMIT; }
step hasty      { BEGIN; SET LOCAL idempotency.wait_timeout = '10ms'; SET LOCAL statement_timeout = '5s'; SELECT try('SELECT deliver(2)'); COMMIT; }

# A duplicate runs only if the first delivery rolls back.
permutation delivers duplicate commits
permutation delivers duplicate rolls_back
# Another message waits too, and is told to come again if that takes too long.
permutation delivers other commits
permutation delivers impatient(*) other commits
# Without a lock_timeout, idempotency.wait_timeout ends that wait.
permutation delivers hasty(*) other commits
