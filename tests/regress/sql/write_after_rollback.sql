-- After a handler has rolled back the transaction of its request, the rest of that message cannot commit a write.
\a \t
\set SHOW_CONTEXT never
CREATE TABLE late (note text);
BEGIN; SELECT open(1); SAVEPOINT handler;
ROLLBACK \; INSERT INTO late VALUES ('by itself');
\set VERBOSITY sqlstate
BEGIN; SELECT open(1); SAVEPOINT handler;
ROLLBACK \; BEGIN \; COMMIT \; BEGIN \; INSERT INTO late VALUES ('in the third transaction') \; COMMIT;
-- A transaction that began in that message cannot commit later either.
BEGIN; SELECT open(1); SAVEPOINT handler;
ROLLBACK AND CHAIN; ROLLBACK AND CHAIN; INSERT INTO late VALUES ('chained'); COMMIT;
-- The first message of a database opens a request of its own, to add its principal.
BEGIN; DELETE FROM principals WHERE id = idempotency_key('messages'); SELECT open(1); SAVEPOINT handler;
SELECT idempotency_begin_message(key(2), 'billing', sha256(''), '1 day');
ROLLBACK \; INSERT INTO late VALUES ('after the first message');
SELECT count(*) FROM late;
-- The next message can write. It may come from another client of a pooler.
BEGIN; SELECT open(1); SAVEPOINT handler; ROLLBACK; INSERT INTO late VALUES ('next message');
BEGIN; SELECT open(1); ROLLBACK AND CHAIN; COMMIT; INSERT INTO late VALUES ('after an empty chain');
BEGIN; SELECT open(1); ROLLBACK AND CHAIN; SELECT 1 / 0; ROLLBACK; INSERT INTO late VALUES ('after a failed chain');
-- A library can begin its next attempt in the same message.
BEGIN; SELECT open(1); SAVEPOINT handler;
ROLLBACK \; BEGIN \; SELECT open(1);
INSERT INTO late VALUES ('next attempt'); SELECT close_with(201); COMMIT;
-- No handler runs after a replay, or after close.
BEGIN; SELECT open(1);
ROLLBACK \; INSERT INTO late VALUES ('after a replay');
BEGIN; SELECT open(2); SELECT close_with(500);
ROLLBACK \; INSERT INTO late VALUES ('after close');
-- A procedure has no library around it, and ends its transactions itself.
DO $$ BEGIN PERFORM open(2); ROLLBACK; INSERT INTO late VALUES ('in a procedure'); END $$;
SELECT note FROM late;
DROP TABLE late;
DELETE FROM idempotency_keys;
