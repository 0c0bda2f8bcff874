-- The owner can alter the table, and a key is completed as any UPDATE would do it. Under SERIALIZABLE the row is found by its position.
\a \t
CREATE FUNCTION works_after(change text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE change;
  RETURN concat_ws(', ', start(8), finish(8), start(8));
END
$$;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT try(format('SELECT works_after(%L)', change)), change FROM (VALUES
  ('SELECT'),
  ('CREATE INDEX ON idempotency_keys (action)'),
  ('ALTER TABLE idempotency_keys ADD note text'),
  ('ALTER TABLE idempotency_keys ALTER created_at TYPE timestamptz(0)'),
  ('ALTER TABLE idempotency_keys ADD CHECK (lower(state) IN (''in_progress'', ''completed''))'),
  ('ALTER TABLE idempotency_keys ALTER CONSTRAINT idempotency_keys_principal_id_fkey DEFERRABLE'),
  ('ALTER TABLE idempotency_keys ADD FOREIGN KEY (resource_id) REFERENCES principals'),
  ('ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY'),
  ('CREATE RULE nothing AS ON DELETE TO idempotency_keys DO INSTEAD NOTHING'),
  ('CREATE TABLE child () INHERITS (idempotency_keys)'),
  ('CREATE TABLE note (principal_id uuid, key uuid, FOREIGN KEY (principal_id, key) REFERENCES idempotency_keys)'),
  ('CREATE TRIGGER t BEFORE UPDATE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()')) AS changes (change);
ROLLBACK;
-- Privileges for columns are enough.
CREATE ROLE regress_clerk;
GRANT SELECT (principal_id, key, request_sha256, state, response_status, response_body, resource_id, created_at, expires_at),
  INSERT (principal_id, key, action, request_sha256, created_at, expires_at),
  UPDATE (state, response_status, response_body, resource_id, expires_at) ON idempotency_keys TO regress_clerk;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO regress_clerk;
SELECT try('SELECT concat_ws('', '', start(1), finish(1, 201, ''{"a": 1}''), start(1))', 'regress_clerk');
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT start(1);
SET LOCAL ROLE regress_clerk;
SELECT finish(1), current_setting('enable_seqscan');
ROLLBACK;
-- The CHECK, the foreign key and a NOT NULL hold as ever.
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_state_check, ADD CONSTRAINT other CHECK (state IN ('in_progress', 'done'));
SELECT left(try('SELECT start(1), finish(1)'), 83);
ALTER TABLE idempotency_keys DROP CONSTRAINT other, ADD CONSTRAINT idempotency_keys_state_check CHECK (state IN ('in_progress', 'completed'));
-- A session sees a new CHECK, the return of the old one, a second one, and a function that is replaced.
BEGIN;
SELECT try('SELECT start(1), finish(1)');
SAVEPOINT s;
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_state_check, ADD CONSTRAINT other CHECK (state IN ('in_progress', 'COMPLETED'));
SELECT left(try('SELECT start(1), finish(1)'), 83);
ROLLBACK TO s;
SELECT try('SELECT start(1), finish(1)');
ALTER TABLE idempotency_keys ADD CONSTRAINT other CHECK (response_status IS NULL);
SELECT left(try('SELECT start(1), finish(1)'), 83);
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_state_check, DROP CONSTRAINT other;
CREATE FUNCTION last_state() RETURNS text LANGUAGE sql IMMUTABLE RETURN 'completed';
ALTER TABLE idempotency_keys ADD CONSTRAINT other CHECK (state IN ('in_progress', last_state()));
SELECT try('SELECT start(1), finish(1)');
CREATE OR REPLACE FUNCTION last_state() RETURNS text LANGUAGE sql IMMUTABLE RETURN 'done';
SELECT left(try('SELECT start(1), finish(1)'), 83);
ROLLBACK;
-- PostgreSQL 18 can have a CHECK that it does not enforce.
BEGIN;
ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_state_check;
DO $$
BEGIN
  IF current_setting('server_version_num')::integer >= 180000 THEN
    EXECUTE $sql$ALTER TABLE idempotency_keys ADD CHECK (state IN ('in_progress', 'done')) NOT ENFORCED$sql$;
  END IF;
END
$$;
SELECT try('SELECT start(1), finish(1)');
ROLLBACK;
ALTER TABLE idempotency_keys ALTER resource_id SET NOT NULL;
SELECT try('SELECT start(1)');
ALTER TABLE idempotency_keys ALTER resource_id DROP NOT NULL;
CREATE FUNCTION delete_principal() RETURNS text LANGUAGE sql AS $$
  DELETE FROM principals WHERE id = '00000000-0000-7000-8000-000000000001';
  SELECT 'deleted'
$$;
SELECT try('SELECT start(1), delete_principal(), finish(1)');
-- The primary key of the principals may be another column.
BEGIN;
ALTER TABLE principals DROP CONSTRAINT principals_pkey CASCADE, ADD UNIQUE (id), ADD number serial PRIMARY KEY;
ALTER TABLE idempotency_keys ADD FOREIGN KEY (principal_id) REFERENCES principals (id);
SELECT start(1), finish(1);
ROLLBACK;
-- The row may have moved before its key is completed, or be another one after a savepoint.
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT start(1);
CLUSTER idempotency_keys USING idempotency_keys_pkey;
SELECT finish(1, 201, '{"a": 1}');
SAVEPOINT s;
SELECT start(2);
ROLLBACK TO s;
SELECT start(3);
UPDATE idempotency_keys SET action = 'changed' WHERE key = key(3);
SELECT start(2), finish(3), finish(2);
SELECT action, state FROM idempotency_keys ORDER BY key;
ROLLBACK;
-- Two calls in one statement see each other's row.
BEGIN;
SELECT start(n), finish(n, 201, to_jsonb(n)), start(n) FROM generate_series(1, 3) AS n;
SELECT key = key(1), state, response_status, response_body, resource_id, expires_at - created_at FROM idempotency_keys ORDER BY key;
ROLLBACK;
-- Defaults of the owner count.
BEGIN;
ALTER TABLE idempotency_keys ALTER response_body SET DEFAULT '"none yet"', ALTER response_body SET NOT NULL;
SELECT start(1);
SELECT response_body FROM idempotency_keys;
SELECT finish(1, 201, '{"a": 1}');
ROLLBACK;
-- A trigger can set lock_timeout, and the session keeps its own.
BEGIN;
CREATE FUNCTION set_lock_timeout() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM set_config('lock_timeout', '2s', true);
  RETURN NEW;
END
$$;
CREATE TRIGGER t BEFORE INSERT ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION set_lock_timeout();
SELECT start(1);
ROLLBACK;
SHOW lock_timeout;
-- An update that a publication does not allow is refused, as any other would be. Else a subscriber would lack the key.
SET client_min_messages = error;
BEGIN;
CREATE PUBLICATION completed FOR TABLE idempotency_keys WHERE (state = 'completed');
SELECT try('SELECT start(1), finish(1)');
ROLLBACK;
BEGIN;
CREATE PUBLICATION every_key FOR TABLE idempotency_keys;
ALTER TABLE idempotency_keys REPLICA IDENTITY NOTHING;
SELECT try('SELECT start(1), finish(1)');
ROLLBACK;
RESET client_min_messages;
-- An error in an index expression is the owner's, and names the value.
BEGIN;
CREATE INDEX ON idempotency_keys ((action::integer));
SELECT try('SELECT start(1)');
ROLLBACK;
-- A BRIN index gets new versions of a row that the other indexes do not know. When the row is gone, its place belongs to another customer's.
CREATE INDEX status ON idempotency_keys USING brin (response_status);
SELECT start(1), finish(1, 201, '"the first customer"');
DELETE FROM idempotency_keys;
VACUUM idempotency_keys;
SELECT count(*) FROM (SELECT start(n), finish(n, 201, '"another customer"') FROM generate_series(2, 4) AS n) AS others;
SET enable_seqscan = off;
SELECT start(1), finish(1);
RESET enable_seqscan;
DELETE FROM idempotency_keys;
DROP INDEX status;
-- Many keys in progress do not make savepoints slow.
CREATE FUNCTION seconds(behind_savepoints boolean) RETURNS float LANGUAGE plpgsql AS $$
DECLARE
  began timestamptz := clock_timestamp();
BEGIN
  PERFORM start(n) FROM generate_series(1, 10000) AS n;
  FOR n IN 1..10000 LOOP
    IF behind_savepoints THEN
      BEGIN
        PERFORM finish(n);
      EXCEPTION WHEN division_by_zero THEN
        NULL;
      END;
    ELSE
      PERFORM finish(n);
    END IF;
  END LOOP;
  DELETE FROM idempotency_keys;
  RETURN extract(epoch FROM clock_timestamp() - began);
END
$$;
-- A busy machine can slow down any one run, so the best times count.
DO $$
DECLARE
  with_savepoints float;
  without_savepoints float;
BEGIN
  FOR round IN 1..5 LOOP
    with_savepoints := least(with_savepoints, seconds(true));
    without_savepoints := least(without_savepoints, seconds(false));
    IF with_savepoints < 5 * without_savepoints THEN
      RETURN;
    END IF;
    COMMIT;
  END LOOP;
  RAISE '% seconds with savepoints, % without', with_savepoints, without_savepoints;
END
$$;
DROP FUNCTION seconds;
DROP OWNED BY regress_clerk;
DROP ROLE regress_clerk;
DROP FUNCTION works_after, delete_principal;
