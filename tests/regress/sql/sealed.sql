-- Fingerprints of different secrets are never compared, and only a library that seals gets a sealed body.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
-- The server never sees a secret, so a label stands for one here: a or b.
CREATE FUNCTION keyed(secret text, word text DEFAULT 'x') RETURNS bytea LANGUAGE sql AS $$
  SELECT decode('ff494b53' || repeat(secret, 8), 'hex') || substr(sha256((secret || word)::bytea), 1, 24)
$$;
CREATE FUNCTION under(secret text, word text DEFAULT 'x') RETURNS jsonb LANGUAGE sql AS $$
  SELECT jsonb_build_object('sealed', true, 'fingerprint', encode(keyed(secret, word), 'hex'))
$$;
CREATE FUNCTION sealed(text text) RETURNS bytea LANGUAGE sql AS $$ SELECT decode('ff494b53', 'hex') || text::bytea $$;
CREATE FUNCTION reason(status integer, body text) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', status, body::json ->> 'code', body::json ->> 'reason')
$$;
-- A refusal of open, and whether it names the stored fingerprint.
CREATE FUNCTION refusal(n integer, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', next, reason(status, convert_from(body, 'UTF8')), headers,
    claim ->> 'fingerprint' = (SELECT encode(request_sha256, 'hex') FROM idempotency_keys WHERE key = key(n)))
  FROM idempotency_open(request(n) || more)
$$;
\set untyped '''{"status": 201, "headers": {"Content-Type": ""}}'''
\set existing '''{"existing_handler": true}'''
-- Under one secret, a key replays and refuses another request.
SELECT open(1, under('a')), close(:untyped, sealed('one'));
SELECT open(1, under('a')), open(1, under('a', 'other'));
SELECT response_status, response_body FROM idempotency_keys;
-- Another secret or none gets the stored fingerprint, also with older fingerprints.
SELECT refusal(1, under('b'));
SELECT refusal(1);
SELECT refusal(1, under('b') || jsonb_build_object('older_fingerprints', ARRAY[under('b', 'older') ->> 'fingerprint']));
SELECT convert_from(body, 'UTF8') FROM idempotency_open(request(1) || '{"correlation_id": "c-1"}');
-- So does a keyed request that meets a plain row. It can then ask with its plain fingerprint.
SELECT open(2), close('{"status": 201}', '2');
SELECT refusal(2, under('a')), open(2, '{"sealed": true}');
-- A sealed body under a plain fingerprint goes only to a library that can unseal it.
SELECT open(3, '{"sealed": true}'), close(:untyped, sealed('three'));
SELECT open(3, '{"sealed": true}'), refusal(3), refusal(3, '{"sealed": false}');
SELECT try($$SELECT open(3, '{"sealed": "yes"}')$$);
-- A body whose marker has been damaged is not sent.
UPDATE idempotency_keys SET response_body = jsonb_set(response_body, '{base64}', '"/0lLVG9uZQ=="') WHERE key = key(1);
SELECT refusal(1, under('a'));
-- A draft is replaced only under its own secret.
SELECT open(4, under('a') || jsonb_build_object('form_keys', ARRAY[key(4)])), close(:untyped, sealed('draft'));
SELECT refusal(4, under('b') || :existing), refusal(4, :existing);
SELECT * FROM idempotency_take_draft('idempotency_keys', :principal, key(4), keyed('b'));
SELECT open(4, under('a', 'corrected') || :existing), close(:untyped, sealed('order'));
SELECT open(5, jsonb_build_object('form_keys', ARRAY[key(5)])), close('{"status": 200}', '5');
SELECT refusal(5, under('a') || :existing);
-- A 307 is followed only under its own secret, whether or not its response was kept.
SELECT attempt(6, 11, under('a') || '{"mark_first": true}'), end_attempt(11, 307, '{"headers": {"Location": "?"}}', sealed('hop'));
SELECT attempt(7, 12, under('a') || '{"mark_first": true}'), end_attempt(12, 307, '{"incomplete": true}', NULL);
SELECT refusal(n, more || jsonb_build_object('attempt', key(13), 'action', 'orders.new'))
FROM generate_series(6, 7) AS n, unnest(ARRAY[under('b'), '{}']) AS more;
SELECT attempt(6, 13, under('a', 'followed')), attempt(7, 14, under('a', 'followed') || '{"action": "orders.new"}');
-- A running attempt is waited for, and an open case is no reuse.
SELECT attempt(8, 15, under('a') || '{"mark_first": true}');
SELECT attempt(8, 16, under('b'));
SELECT end_attempt(15, 500, '{}', sealed('failed'));
SELECT refusal(8, under('b')), refusal(8), refusal(8, under('a')), refusal(8, under('a', 'other'));
-- The response of an operator is plain, and replays under the key's secret.
SELECT idempotency_resolve(:principal, key(8), 201, '{"order": 8}');
SELECT open(8, under('a')), refusal(8, under('b'));
-- An attempt that has written nothing can be taken over under any secret.
SELECT attempt(9, 17, under('a')), end_attempt(17, 500, '{}', sealed('failed'));
SELECT attempt(9, 18, under('b'));
-- Steps keep the secret of the first one.
SELECT open(10, under('a') || '{"step": "reserve"}'), close('{}', sealed('seat'));
SELECT open(10, under('a') || '{"step": "reserve"}'), refusal(10, under('b'));
SELECT refusal(10, under('b') || '{"step": "reserve"}');
BEGIN;
SELECT open(10, under('b') || '{"step": "pay"}'), close('{}', sealed('paid'));
ROLLBACK;
-- A late step gets the sealed response of its request only if it can unseal that.
BEGIN;
SELECT open(3, '{"step": "late", "sealed": true}'), close('{}', sealed('late'));
ROLLBACK;
BEGIN;
SELECT open(3, '{"step": "late"}'), close('{}', '1');
ROLLBACK;
-- The other functions for HTTP refuse both kinds of sealed rows, and those without HTTP raise an error.
SELECT reason(status, body) FROM generate_series(3, 4) AS n, idempotency_begin_request(:principal, key(n)::text, 'orders.create', sha256('x'));
SELECT reason(status, body) FROM generate_series(3, 4) AS n, idempotency_find_request(:principal, key(n)::text, sha256('x'));
SELECT reason(status, body) FROM generate_series(3, 4) AS n, idempotency_find_request(:principal, key(n)::text);
SELECT try('SELECT start(4)');
SELECT try('SELECT refuse(4, 404)');
-- Authorization is sent once, and never stored.
SELECT open(11), close('{"status": 201, "headers": {"authorization": "Bearer T", "Vary": "Accept"}}', '1');
SELECT open(11), response_body::text LIKE '%Bearer%' FROM idempotency_keys WHERE key = key(11);
DELETE FROM idempotency_keys;
DROP FUNCTION keyed, under, sealed, reason, refusal;
