# Somebody changes the table's entry in the catalogs between the two calls of a request, as autovacuum does at any moment. start and finish are those
# of tests/regress/helpers.sql.
teardown { DELETE FROM idempotency_keys; }

session request
step begin_1    { BEGIN; SELECT start(1); }
step end_1      { SELECT finish(1, 201, '1'); COMMIT; }
step begin_2    { BEGIN; SELECT start(2); }
step end_2      { SELECT finish(2, 201, '2'); COMMIT; }
step see        { SELECT state, response_body FROM idempotency_keys ORDER BY key; }
step reports    { SELECT FROM idempotency_lookup('ann', 'order-1'); SELECT FROM idempotency_open_cases(); SELECT FROM idempotency_stored_secrets(); }

session other
step analyze    { ANALYZE idempotency_keys; }
step vacuum     { VACUUM idempotency_keys; }
step principal  { INSERT INTO principals VALUES (gen_random_uuid()); }
step reindex    { REINDEX INDEX idempotency_keys_pkey; }
step new_index  { BEGIN; CREATE INDEX ON idempotency_keys (action); }
step no_index   { ROLLBACK; }

permutation begin_1 end_1 analyze begin_2 principal vacuum end_2 see
permutation begin_1 analyze end_1 vacuum begin_2 analyze vacuum end_2 see
permutation begin_1 end_1 reindex begin_2 analyze end_2 see
# The reports only read, so they do not wait for an index that is being built.
permutation new_index reports no_index
