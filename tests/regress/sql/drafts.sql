-- The response to a preview or an autosave is a draft: it replays, and it does not spend the key of its form.
\a \t
CREATE TABLE articles (text text);
CREATE FUNCTION save(text text) RETURNS text LANGUAGE sql AS $$ INSERT INTO articles VALUES ($1) RETURNING 'saved' $$;
CREATE FUNCTION form(n integer, word text, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT open(n, jsonb_build_object('form_keys', ARRAY[key(n)]) || more, word)
$$;
\set script '''{"by_script": true}'''
\set done '''{"status": 303, "headers": {"Location": "/done"}}'''
\set page '''{"status": 200, "headers": {"Content-Type": "text/html"}}'''
-- Each autosave runs, even with a text that was saved before. A double click replays.
SELECT form(1, 'a', :script), save('a'), close('{"status": 200}', '1');
SELECT form(1, 'a', :script);
SELECT form(1, 'b', :script), save('b'), close(:page, '<p>2</p>');
SELECT form(1, 'a', :script), save('a'), close('{"status": 204}');
-- A request that fails leaves the draft.
BEGIN;
SELECT form(1, 'c'), close('{"status": 422}');
ROLLBACK;
SELECT form(1, 'a', :script);
-- The final submit runs, and spends the key.
SELECT form(1, 'c'), save('c'), close(:done);
SELECT form(1, 'c'), form(1, 'd'), form(1, 'd', :script);
-- So do the redirect of a script such as Turbo, and a page that the browser shows.
SELECT form(2, 'a', :script), save('turbo'), close(:done), form(2, 'a', :script), form(2, 'b', :script);
SELECT form(3, 'a'), save('page'), close(:page, '<p>Thank you</p>'), form(3, 'b');
-- A success without an effect is a draft, even if the library does not know of a script.
SELECT form(4, 'preview'), close('{"status": 200}', '"valid"');
SELECT form(4, 'preview');
SELECT form(4, 'a'), save('after a preview'), close('{"status": 201}'), form(4, 'b');
-- A validation between two clicks does not make the second one run.
SELECT form(5, 'a', :script), save('htmx'), close('{"status": 201}', 'null');
CREATE TABLE before AS SELECT to_jsonb(k) AS draft FROM idempotency_keys AS k WHERE key = key(5);
SELECT form(5, 'validate', :script), close('{"status": 200}', '"valid"');
SELECT form(5, 'validate', :script), close(:page, '<p>valid</p>');
SELECT form(5, 'cancel', :script), close(:done);
SELECT form(5, 'a', :script), (SELECT to_jsonb(k) FROM idempotency_keys AS k WHERE key = key(5)) = (TABLE before);
-- A draft with an older fingerprint replays.
SELECT form(5, 'newer', jsonb_build_object('older_fingerprints', ARRAY[encode(sha256('a'), 'hex')]));
-- A key in the header has no drafts, and replaces none.
SELECT open(6, :script), save('header'), close('{"status": 200}'), open(6, :script, 'b'), form(6, 'b');
SELECT open(5, '{}', 'b');
-- A request in steps replaces a draft, and is none.
SELECT form(5, 'pay', '{"step": "debit", "by_script": true}'), close('{}', '1');
SELECT form(5, 'pay', :script), close('{"status": 200}'), form(5, 'b', :script);
SELECT string_agg(text, ', ') FROM articles;
DROP FUNCTION form, save;
DROP TABLE articles, before;
DELETE FROM idempotency_keys;
