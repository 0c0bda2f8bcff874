-- The member "at" of idempotency_open: the application's clock dates a key, and expires it.
\a \t
SET TimeZone = 'UTC';
SET DateStyle = 'ISO';
SELECT open(1, '{"at": "2100-01-01T00:00:00Z", "ttl": "1 hour"}'), close_with(200);
SELECT created_at, expires_at FROM idempotency_keys;
SELECT open(1, '{"at": "2100-01-01T00:59:59Z"}');
SELECT open(1, '{"at": "2100-01-01T01:00:00Z"}'), close_with(200);
SELECT created_at, expires_at FROM idempotency_keys;
-- A null counts as missing.
SELECT open(2, '{"at": null}'), close_with(200);
SELECT created_at <= now() FROM idempotency_keys WHERE key = key(2);
-- Values that are no time, and requests that cannot have a clock.
SELECT try(format('SELECT open(3, %L)', more))
FROM (VALUES
  ('{"at": 5}'),
  ('{"at": "soon"}'),
  ('{"at": "infinity"}'),
  ('{"at": "-infinity"}'),
  ('{"at": "2100-01-01Z", "attempt": "01890ebf-d400-7b7c-8f89-000000000009"}'),
  ('{"at": "2100-01-01Z", "form_keys": ["01890ebf-d400-7b7c-8f89-000000000003"]}')
) AS requests (more);
DELETE FROM idempotency_keys;
