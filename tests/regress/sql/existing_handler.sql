-- A handler that was there before us: its clients choose their keys, and it can report an error with a 200.
\a \t
CREATE TABLE notes (text text);
CREATE FUNCTION save() RETURNS text LANGUAGE sql AS $$ INSERT INTO notes VALUES ('a') RETURNING 'saved' $$;
CREATE FUNCTION old(n integer, word text, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT open(n, '{"existing_handler": true}' || more, word)
$$;
CREATE FUNCTION action(n integer) RETURNS text LANGUAGE sql AS $$ SELECT action FROM idempotency_keys WHERE key = key(n) $$;
\set existing '''{"existing_handler": true}'''
\set done '''{"status": 303, "headers": {"Location": "/done"}}'''
\set page '''{"status": 200, "headers": {"Content-Type": "text/html"}}'''
-- Any text is a key, unless the request or the database has chosen a format.
SELECT old(0, 'a', '{"key": "order-1"}'), close('{"status": 201}', '1'), old(0, 'a', '{"key": "order-1"}');
SELECT open(0, '{"key": "order-1"}', 'a'), open(0, '{"key": "order-1", "existing_handler": false}', 'a');
SELECT old(0, 'a', '{"key": "order-1", "key_format": "uuid"}'), old(0, 'a', '{"key": "undefined"}');
BEGIN;
SET LOCAL idempotency.key_format = uuidv7;
SELECT old(0, 'a', '{"key": "order-1"}'), old(0, 'a', '{"key": "order-1", "key_format": "text"}');
ROLLBACK;
SELECT try($$SELECT old(1, 'a', '{"at": "2030-01-01"}')$$);
-- A page or redirect without a write leaves the key free, and one that writes spends it.
SELECT old(1, 'rejected'), close(:page, '<p>Which one?</p>');
SELECT old(1, 'cookie'), close(:done);
SELECT action(1);
SELECT old(1, 'writes'), save(), close(:page, '<p>Saved</p>');
SELECT old(1, 'writes'), old(1, 'cookie'), action(1);
SELECT old(2, 'a'), save(), close(:done), old(2, 'b'), action(2);
-- Other successes with a key in the header spend it, and so does a hook.
SELECT old(3, 'a'), close('{"status": 200}', '1'), old(3, 'b');
SELECT old(4, 'a'), close(:done::jsonb || '{"has_effect": true}'), old(4, 'b');
-- A page without a write does not displace a draft that has written.
SELECT old(5, 'a', jsonb_build_object('form_keys', ARRAY[key(5)], 'by_script', true)), save(), close(:page, '<p>Saved</p>');
SELECT old(5, 'validate'), close(:page, '<p>Valid</p>');
SELECT old(5, 'a'), action(5);
-- A request in steps replaces a draft.
SELECT old(6, 'preview', jsonb_build_object('form_keys', ARRAY[key(6)])), close('{"status": 200}', '1');
SELECT old(6, 'pay', '{"step": "debit"}'), close('{}', '1');
SELECT old(6, 'pay'), close(:done), old(6, 'other');
-- Own commits have the same rules.
SELECT attempt(7, 11, :existing, 'rejected');
SELECT end_attempt(11, 200, :page, '<p>Which one?</p>');
SELECT attempt(7, 12, :existing, 'cookie');
SELECT end_attempt(12, 303, :done, '');
SELECT action(7);
SELECT attempt(7, 13, :existing, 'writes');
SELECT mark(7, 13);
SELECT end_attempt(13, 303, :done, '');
SELECT attempt(7, 14, :existing, 'cookie'), action(7);
-- A success after a temporary error frees the key, unless the handler has had an effect.
SELECT old(8, 'a'), close('{"status": 200, "sqlstates": ["40P01"]}', '{"errors": []}');
SELECT old(8, 'a'), close('{"status": 200, "sqlstates": ["57014"], "secret": true}');
SELECT old(8, 'a'), close(:done::jsonb || '{"sqlstates": ["40001"]}');
SELECT old(8, 'a'), save(), close('{"status": 200, "sqlstates": ["40P01"]}', '1'), old(8, 'a');
SELECT old(9, 'a'), close('{"status": 200, "sqlstates": ["40P01"], "has_effect": true}', '1'), old(9, 'a');
SELECT old(10, 'a'), close('{"status": 200, "sqlstates": ["23505"]}', '1'), old(10, 'a');
DROP FUNCTION old, save, action;
DROP TABLE notes;
DELETE FROM idempotency_keys;
