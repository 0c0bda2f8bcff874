-- Only the functions of sql/portable.sql do this. Run by the suite portable.
\a \t
\set SHOW_CONTEXT never
-- The check before COMMIT is a deferred constraint. It runs at once if somebody asks for that.
BEGIN;
SELECT start(1);
SET CONSTRAINTS ALL IMMEDIATE;
ROLLBACK;
BEGIN;
SELECT start(1), finish(1);
SET CONSTRAINTS ALL IMMEDIATE;
COMMIT;
-- Nobody can switch it off, or commit a key in progress in another way.
BEGIN;
SELECT start(2);
UPDATE idempotency_keys SET response_status = NULL WHERE key = key(2);
COMMIT;
-- If somebody else owns the table, the cleanup does not delete with the rights of the one who installed the functions.
CREATE ROLE other_owner;
SELECT relowner::regrole AS owner FROM pg_class WHERE relname = 'idempotency_keys' \gset
ALTER TABLE idempotency_keys OWNER TO other_owner;
CALL idempotency_cleanup();
ALTER TABLE idempotency_keys OWNER TO :owner;
-- A role that cannot read the keys cannot find out which principals exist.
SELECT left(try($$SELECT idempotency_has_principal('00000000-0000-7000-8000-000000000001')$$, 'other_owner'), 5);
DROP ROLE other_owner;
-- The owner can have any name.
BEGIN;
CREATE ROLE "Shop.owner@example";
ALTER TABLE idempotency_keys OWNER TO "Shop.owner@example";
ALTER FUNCTION idempotency_delete_expired OWNER TO "Shop.owner@example";
SELECT idempotency_delete_expired(1);
ROLLBACK;
DELETE FROM idempotency_keys;
