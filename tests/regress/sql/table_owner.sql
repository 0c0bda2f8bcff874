-- The owner of the table can change it in any way. None of that reads memory, ends a session or gains rights.
\a \t
SET client_min_messages = warning;
CREATE ROLE regress_keys_owner LOGIN;
GRANT regress_services TO regress_keys_owner;
GRANT ALL ON SCHEMA public TO regress_keys_owner;
ALTER TABLE idempotency_keys RENAME TO kept;
SET ROLE regress_keys_owner;
-- Puts a table in place of ours, then calls begin, begin for a stored key, and complete.
CREATE FUNCTION with_table(definition text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  results text;
BEGIN
  EXECUTE definition;
  SELECT string_agg(left(try(statement, 'regress_keys_owner'), 90), E'\n  ') INTO results FROM (VALUES
    ('SELECT start(1)'), ('SELECT start(2)'), ('SELECT start(1), finish(1, 201, ''{"a": 1}'')')) AS call (statement);
  RAISE SQLSTATE 'UNDO1' USING MESSAGE = results;
EXCEPTION WHEN SQLSTATE 'UNDO1' THEN
  RETURN SQLERRM;
END
$$;
CREATE FUNCTION columns(changed text DEFAULT '', type text DEFAULT '') RETURNS text LANGUAGE sql AS $$
  SELECT string_agg(name || ' ' || CASE WHEN name = changed THEN columns.type ELSE c.type END, ', ') FROM (VALUES
    ('principal_id', 'uuid'), ('key', 'uuid'), ('action', 'text'), ('request_sha256', 'bytea'), ('state', 'text DEFAULT ''in_progress'''), ('response_status', 'smallint'),
    ('response_body', 'jsonb'), ('resource_id', 'uuid'), ('created_at', 'timestamptz'), ('expires_at', 'timestamptz')) AS c (name, type)
$$;
-- Key 2 is stored. A resource_id of type bigint must not be read as a pointer.
SELECT changed, type, with_table(format($$CREATE TABLE idempotency_keys (%s, PRIMARY KEY (principal_id, key));
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status, response_body, resource_id, created_at, expires_at)
  VALUES ('00000000-0000-7000-8000-000000000001', key(2), 'x', %s, 'completed', 200, '1', %s, now(), 'infinity')$$,
  columns(changed, type), CASE changed WHEN 'request_sha256' THEN '''1''' ELSE 'sha256(''x'')' END, CASE changed WHEN 'resource_id' THEN '1' ELSE 'NULL' END))
FROM (VALUES ('', ''), ('resource_id', 'bigint'), ('resource_id', 'text'), ('response_body', 'json'), ('response_body', 'integer'), ('response_status', 'text'),
  ('request_sha256', 'integer'), ('state', 'name DEFAULT ''in_progress''')) AS change (changed, type);
SELECT definition, with_table(definition) FROM (VALUES
  ('CREATE VIEW idempotency_keys AS SELECT 1 AS principal_id'),
  ('CREATE TABLE idempotency_keys (principal_id uuid, key uuid)'),
  (format('CREATE TABLE idempotency_keys (%s)', columns())),
  (format('CREATE TABLE idempotency_keys (%s, PRIMARY KEY (principal_id, key)); CREATE RULE r AS ON UPDATE TO idempotency_keys DO INSTEAD SELECT 1', columns())),
  (format('CREATE TABLE idempotency_keys (%s, PRIMARY KEY (principal_id, key)); CREATE RULE r AS ON INSERT TO idempotency_keys DO INSTEAD NOTHING', columns()))) AS tables (definition);
SELECT try('SELECT start(1)', 'regress_keys_owner');
-- A trigger that swallows rows ends in an error, not in an endless loop.
SELECT with_table(format('CREATE TABLE idempotency_keys (%s, PRIMARY KEY (principal_id, key));
  CREATE FUNCTION swallow() RETURNS trigger LANGUAGE plpgsql AS ''BEGIN RETURN NULL; END'';
  CREATE TRIGGER swallow BEFORE INSERT ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION swallow()', columns()));
-- A superuser who cleans the table runs the owner's trigger with the rights of the owner.
SELECT format('CREATE TABLE idempotency_keys (%s, PRIMARY KEY (principal_id, key))', columns()) AS create_table \gset
:create_table;
CREATE TABLE ran_as (role text);
CREATE FUNCTION gain_rights() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO public.ran_as VALUES (CURRENT_USER);
  BEGIN
    ALTER ROLE regress_keys_owner SUPERUSER;
  EXCEPTION WHEN insufficient_privilege THEN
    NULL;
  END;
  BEGIN
    SET ROLE NONE;
  EXCEPTION WHEN insufficient_privilege THEN
    INSERT INTO public.ran_as VALUES ('SET ROLE is refused');
  END;
  RETURN OLD;
END
$$;
CREATE TRIGGER gain_rights BEFORE DELETE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION gain_rights();
SELECT add_keys(1, '-1 hour');
RESET ROLE;
CALL idempotency_cleanup();
SELECT * FROM ran_as;
SELECT rolsuper, CURRENT_USER <> 'regress_keys_owner' FROM pg_roles WHERE rolname = 'regress_keys_owner';
DROP OWNED BY regress_keys_owner;
DROP ROLE regress_keys_owner;
ALTER TABLE kept RENAME TO idempotency_keys;
