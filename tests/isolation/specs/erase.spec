# idempotency_erase beside requests that are running.
teardown { DELETE FROM idempotency_keys; }

session service
step claims          { BEGIN; SELECT open(1); }
step responds        { SELECT close_with(200); }
step runs_step       { SELECT open_step('pay'), close_with(200); }
step is_abandoned    { UPDATE idempotency_keys SET created_at = created_at - interval '6 minutes'; }
step resumes         { BEGIN; SELECT attempt(1, 11); }
step commits         { COMMIT; }
step marks           { SELECT mark(1, 11); }

session operator
step erases { SELECT erased, kept FROM idempotency_erase('00000000-0000-7000-8000-000000000001'); }

# It neither sees nor waits for a request that has not committed. The next call finds its response.
permutation claims erases responds commits erases
# A retry takes an abandoned request up again while it is being erased, and keeps its key.
permutation runs_step is_abandoned resumes erases commits marks
