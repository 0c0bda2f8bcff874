-- Long numbers tell requests apart, and a key that has stored the rounded hash of one still replays.
\a \t
\set principal '''00000000-0000-7000-8000-000000000001'''
CREATE FUNCTION exact(payee text) RETURNS bytea LANGUAGE sql AS $$
  SELECT idempotency_fingerprint('POST', '/transfers', '{"to": ' || payee || '}')
$$;
CREATE FUNCTION paying(payee text) RETURNS jsonb LANGUAGE sql AS $$
  SELECT jsonb_build_object('fingerprint', encode(exact(payee), 'hex'))
$$;
\set one '''1790000000000000001'''
\set two '''1790000000000000002'''
\set far '''1790000000000001001'''
\set rounded '''1790000000000000000'''
-- What format 5 has stored for the first two, and format 6 for the rounded payee.
SELECT jsonb_build_object('fingerprint', encode(hash, 'hex')) AS unmarked
FROM sha256(E'POST\n/transfers\n{"to":1790000000000000000}') AS hash \gset
-- A new key replays only its own payee.
SELECT open(1, paying(:one)), close('{"status": 201}', '1');
SELECT open(1, paying(:one)), open(1, paying(:two)), open(1, paying(:rounded));
SELECT payee, outcome
FROM unnest(ARRAY[:one, :two, :rounded]) AS payee,
  idempotency_begin(:principal, key(1), 'orders.create', exact(payee));
-- That holds for a first payee who survives rounding too. A library that seals sends no marker for that payee.
SELECT open(7, paying(:rounded)), close('{"status": 201}', '7');
SELECT open(7, paying(:rounded)), open(7, :'unmarked'), open(7, paying(:one)), open(7, paying(:far));
SELECT open(1, :'unmarked');
SELECT open(8, paying(:rounded) || '{"step": "charge"}'), close('{"status": 200}', '"paid"');
SELECT open(8, paying(:one)), open(8, :'unmarked'), close('{"status": 201}', '8');
-- Only a number to which another integer can round gets the marker.
SELECT number, substr(exact(number), 17, 4) = '\xff494b4e'
FROM unnest(ARRAY['8999999999999999', '9e15', '-9007199254740992', '25e18', '1e21', '[1,[1.5e300]]', '0.1234567890123456',
  '1e-30', 'true', '"9000000000000000"', '"\",1e+30"', '{"e+":1}']) AS number;
-- An older key replays through each function.
SELECT open(2, :'unmarked'), close('{"status": 201}', '2');
SELECT open(2, paying(:one)), open(2, paying(:rounded)), open(2, paying(:far));
SELECT payee, outcome
FROM unnest(ARRAY[:one, :far]) AS payee,
  idempotency_begin(:principal, key(2), 'orders.create', exact(payee));
SELECT payee, status
FROM unnest(ARRAY[:one, :far]) AS payee,
  idempotency_find_request(:principal, key(2)::text, exact(payee));
-- Its draft is not replaced by the same request.
SELECT open(3, :'unmarked'::jsonb || jsonb_build_object('form_keys', ARRAY[key(3)])),
  close('{"status": 200}', '"draft"');
SELECT * FROM idempotency_take_draft('idempotency_keys', :principal, key(3), exact(:one));
SELECT open(3, paying(:one) || '{"existing_handler": true}');
-- Its open case is no reuse.
SELECT attempt(4, 11, :'unmarked'::jsonb || '{"mark_first": true}'), end_attempt(11, 500);
SELECT attempt(4, 12, paying(:one)), attempt(4, 13, paying(:far));
-- Its retry has not followed its redirect.
SELECT attempt(5, 14, :'unmarked'::jsonb || '{"mark_first": true}'),
  end_attempt(14, 307, '{"headers": {"Location": "?"}}');
SELECT idempotency_follow_redirects('idempotency_keys', :principal, key(5), 'orders.new', exact(:one));
-- Its steps are skipped, and its last transaction runs.
SELECT open(6, :'unmarked'::jsonb || '{"step": "charge"}'), close('{"status": 200}', '"paid"');
SELECT open(6, paying(:one) || '{"step": "charge"}');
SELECT open(6, paying(:one) || '{"step": "mail"}'), close('{"status": 200}', '"sent"');
SELECT open(6, paying(:one)), close('{"status": 201}', '6');
SELECT open(6, paying(:one)), open(6, paying(:two));
DROP FUNCTION exact, paying;
DELETE FROM idempotency_keys;
