-- With the member "final", idempotency_close stores a further 4xx as it stores a 422.
\a \t
BEGIN;
SELECT open(1);
SELECT close('{"status": 402}', '{"code": "no_funds"}');
SELECT close('{"status": 402, "final": true}', '{"code": "no_funds"}');
SELECT close('{"status": 402, "final": true, "undone": true}', '{"code": "no_funds"}');
COMMIT;
SELECT open(1);
-- So is a page, with or without a form's key, in both modes.
\set page '''{"status": 402, "final": true, "headers": {"Content-Type": "text/html"}}'''
SELECT open(5), close(:page::jsonb || '{"undone": true}', '<p>'), open(5);
SELECT open(6, jsonb_build_object('form_keys', ARRAY[key(6)])), close(:page::jsonb || '{"undone": true}', '<p>'), open(6);
SELECT open(7, jsonb_build_object('attempt', key(7))), close(:page, '<p>'), open(7);
SELECT open(8, jsonb_build_object('attempt', key(8), 'form_keys', ARRAY[key(8)])), close(:page, '<p>'), open(8);
-- A one-time secret and a temporary error still leave the key free, and so does a page that is not declared.
BEGIN;
SELECT open(2);
SELECT close('{"status": 422, "headers": {"Content-Type": "text/html"}}', '<p>');
SELECT close('{"status": 402, "final": true, "secret": true}');
SELECT close('{"status": 402, "final": true, "sqlstates": ["57014"]}');
ROLLBACK;
-- With own commits, it is stored although the handler has written nothing.
SELECT open(3, jsonb_build_object('attempt', key(3))), close('{"status": 402, "final": true}', '{}');
SELECT open(3, jsonb_build_object('attempt', key(4)));
-- No other status can be declared final.
BEGIN;
SELECT open(4);
SELECT status, try(format($$SELECT close('{"status": %s, "final": true}')$$, status))
FROM unnest(ARRAY[201, 307, 401, 428, 429, 500]) AS status;
ROLLBACK;
TRUNCATE idempotency_keys;
