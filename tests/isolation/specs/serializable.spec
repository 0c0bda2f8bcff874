# Requests with different keys do not conflict under SERIALIZABLE, also if the planner knows that the table is small.
setup { ANALYZE idempotency_keys; }
teardown { DELETE FROM idempotency_keys; }

session a
step a_opens  { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT open(1); }
step a_closes { SELECT close_with(204); COMMIT; }

session b
step b_opens  { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT start(2); }
step b_closes { SELECT finish(2); COMMIT; }

session c
step c_opens  { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT open(3); }
step c_closes { SELECT close_with(404); COMMIT; }

permutation a_opens b_opens c_opens c_closes b_closes a_closes
permutation a_opens b_opens c_opens a_closes b_closes c_closes
