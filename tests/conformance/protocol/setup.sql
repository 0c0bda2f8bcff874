-- Prepares a test database for check.py. Run it with psql, as the owner of the database, before you
-- start the service. You can run it again.
\set ON_ERROR_STOP on
SET client_min_messages = warning;

SELECT pronamespace::regnamespace AS schema FROM pg_proc WHERE proname = 'idempotency_open' \gset
SET search_path = :schema, public;
SELECT idempotency_configure('wait_timeout', '500ms'), idempotency_configure('refuse_late_retries', 'on') \gset
-- Without this, a library for existing handlers would accept any text as a key.
SELECT idempotency_configure('key_format', 'uuidv7') \gset

DROP SCHEMA IF EXISTS conformance CASCADE;
CREATE SCHEMA conformance;

CREATE TABLE conformance.effects (name text NOT NULL);

-- Some tests list it in the setting bookkeeping_tables.
CREATE TABLE conformance.audit (line text NOT NULL);

-- A native handler inserts this name again, and catches the error.
CREATE TABLE conformance.customers (name text PRIMARY KEY);
INSERT INTO conformance.customers VALUES ('found');

-- Has an effect only if another transaction has committed an order.
CREATE FUNCTION conformance.job() RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM conformance.effects WHERE name = 'order';
  IF FOUND AND pg_current_xact_id_if_assigned() IS NULL THEN
    INSERT INTO conformance.effects VALUES ('job');
  END IF;
END $$;

-- A rollback does not take back nextval, so this counts the attempts.
CREATE SEQUENCE conformance.attempts;

-- Counts an attempt, and runs the statement in the first ones.
CREATE FUNCTION conformance.attempt(times integer, statement text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  IF nextval('conformance.attempts') <= times THEN
    EXECUTE statement;
  END IF;
END $$;

-- The text of a query does not show that this view writes. Nor does a read-only transaction,
-- because the function would catch its error.
CREATE FUNCTION conformance.add_order() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO conformance.effects VALUES ('order');
  RETURN 'order';
EXCEPTION WHEN OTHERS THEN
  RETURN NULL;
END $$;
CREATE VIEW conformance.writing_view AS SELECT conformance.add_order() AS name;
GRANT SELECT ON conformance.writing_view TO PUBLIC;

-- Waits while check.py holds this lock.
CREATE FUNCTION conformance.gate() RETURNS void
LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(4711)';

-- A statement that is inserted here runs during COMMIT.
CREATE TABLE conformance.at_commit (statement text NOT NULL);
CREATE FUNCTION conformance.run_statement() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE NEW.statement;
  RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER run_statement AFTER INSERT ON conformance.at_commit
DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION conformance.run_statement();

-- For the triggers that check.py puts on the table of keys during one test.
CREATE FUNCTION conformance.run_argument() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE TG_ARGV[0];
  RETURN NULL;
END $$;

-- A library that marks first inserts the row with its mark.
CREATE FUNCTION conformance.lose_mark() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
  IF TG_OP = 'UPDATE' THEN
    RETURN OLD;
  END IF;
  NEW.response_status := 100;
  NEW.expires_at := NEW.response_body ->> 'keep_until';
  RETURN NEW;
END $$;

CREATE FUNCTION conformance.count_attempt() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM nextval('conformance.attempts');
  RETURN NEW;
END $$;

-- One principal is deleted whenever it is added, so open says commit_and_again each time.
CREATE FUNCTION conformance.delete_principal() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
BEGIN
  PERFORM nextval('conformance.attempts');
  -- On Citus, the table of this trigger is a shard.
  EXECUTE format('DELETE FROM %s WHERE id = $1', TG_RELID::regclass) USING NEW.id;
  RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER conformance_delete_principal AFTER INSERT ON principals
DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
WHEN (NEW.id = '00000000-0000-4000-8000-00000000dead')
EXECUTE FUNCTION conformance.delete_principal();

-- Deletes an account, and with it the key of the running request.
CREATE FUNCTION conformance.delete_user(user_id uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS 'DELETE FROM principals WHERE id = user_id';

GRANT USAGE ON SCHEMA conformance TO PUBLIC;
GRANT ALL ON conformance.effects, conformance.audit, conformance.customers, conformance.at_commit, conformance.attempts TO PUBLIC;
