-- idempotency_stored_secrets names the actions whose responses seem to hold a secret, and never the secret.
\a \t
CREATE SEQUENCE numbers;
CREATE FUNCTION respond(action text, body bytea, more jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$
  SELECT open(nextval('numbers')::integer, jsonb_build_object('action', action)), close('{"status": 200}' || more, body)
$$;
-- Even without a finding, the result says that it proves nothing.
SELECT action, reason <> '', responses FROM idempotency_stored_secrets();
SELECT count(respond(action, body::bytea, more::jsonb)) FROM (VALUES
  ('POST /login', '{"access_token": "abc"}', '{}'),
  ('POST /graphql', '{"data": {"key": "eyJhbGciOiJIUzI1NiJ9.eyJpZCI6MX0.c2lnbmF0dXJl"}}', '{}'),
  ('POST /users/17', '{"digest": "$2b$12$abcdefghijklmnopqrstuv"}', '{}'),
  ('POST /users/18', '<p>pbkdf2_sha256$600000$salt$hash', '{"headers": {"Content-Type": "text/html"}, "has_effect": true}'),
  ('POST /api/v1/tokens', '{"data": {"value": "abc"}}', '{}'),
  ('POST /reset/kfhqmzpwoeirutyalskdjfhg', '{"codes": {"recoveryCodes": ["a"]}}', '{"headers": {"X-Other": "1"}}'),
  ('POST /reports', 'name,city', '{"headers": {"Content-Type": "text/csv"}}'),
  ('POST /archives', '\xff00', '{"headers": {"Content-Type": "application/x-tar"}}'),
  ('POST /certificates', '"-----BEGIN EC PRIVATE KEY-----"', '{}'),
  ('POST /accounts', '["sk_test_000000000000"]', '{}'),
  ('POST /uploads', '', '{"headers": {"Location": "https://files.example/a?signature=0123456789abcdef"}}'),
  -- These two are not listed.
  ('POST /orders', '{"id": 1, "tokens_used": 3, "password": null}', '{}'),
  ('POST /api_keys', '', '{"secret": true}')
) AS responses (action, body, more);
SELECT respond('POST /catalog', convert_to(json_agg(md5(n::text))::text, 'UTF8')) FROM generate_series(1, 20000) AS n;
SELECT action, reason <> '', responses FROM idempotency_stored_secrets();
-- A busy route does not crowd out the others, but the sample has only the latest keys.
SELECT count(respond('POST /orders/' || n, '{}')) FROM generate_series(1, 50) AS n;
SELECT count(DISTINCT action), max(responses) FROM idempotency_stored_secrets();
SELECT action, reason <> '', responses FROM idempotency_stored_secrets(sample => 50);
SELECT try('SELECT idempotency_stored_secrets(0)');
-- A role that monitors gets the list.
SELECT try('SELECT count(*) FROM idempotency_stored_secrets()', 'pg_monitor');
DELETE FROM idempotency_keys;
DROP FUNCTION respond;
DROP SEQUENCE numbers;
