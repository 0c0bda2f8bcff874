-- A library that marks first claims and marks its key with one call. Each statement is a transaction of its own.
\a \t
\set first '''{"mark_first": true}'''
-- The key has its mark at once, so a failure is an unknown outcome.
SELECT attempt(1, 11, :first);
SELECT response_status FROM idempotency_keys;
SELECT attempt(1, 12, :first);
SELECT end_attempt(11, 500, '{"marked": true}');
SELECT attempt(1, 12, :first);
-- An attempt that has ended does not get its key back.
SELECT attempt(1, 11, :first);
-- After a lost reply the same attempt gets its claim again, with the mark.
SELECT attempt(2, 21, :first);
SELECT attempt(2, 21, :first);
SELECT response_status FROM idempotency_keys WHERE key = key(2);
-- Without the member, the mark may stand for a write of the handler, so it stays.
SELECT attempt(2, 21), attempt(2, 21, '{"mark_first": false}');
SELECT end_attempt(21, 201, '{"marked": true}');
SELECT attempt(2, 21, :first);
-- Nobody takes a silent attempt over.
SELECT attempt(3, 31, :first);
SELECT age(3);
SELECT attempt(3, 32, :first);
-- A library that has run no handler frees the key.
SELECT attempt(4, 41, :first);
SELECT end_attempt(41, 503, '{"marked": true, "temporary": true}');
SELECT attempt(4, 42, '{"mark_first": false}');
SELECT response_status FROM idempotency_keys WHERE key = key(4);
-- The attempt that takes a key over marks it too.
SELECT age(4);
SELECT attempt(4, 43, :first);
SELECT response_status, resource_id = key(43) FROM idempotency_keys WHERE key = key(4);
-- An attempt that has lost its reply can free the key even after a retry has got outcome_unknown.
SELECT attempt(6, 61, :first);
SELECT age(6);
SELECT attempt(6, 62, :first);
SELECT attempt(6, 61, :first), end_attempt(61, 503, '{"temporary": true}');
SELECT attempt(6, 63, :first);
-- The member needs an attempt.
SELECT try($$SELECT open(5, '{"mark_first": true}')$$);
SELECT try($$SELECT attempt(5, 51, '{"mark_first": "yes"}')$$);
DELETE FROM idempotency_keys;
