-- A retry gets the cookies that its route has named, and no others.
\a \t
\set named '''{"replay_cookies": true}'''
\set cookies '''{"cookies": ["basket=1; Expires=Wed, 21 Oct 2037 07:28:00 GMT", "b=2"]}'''
-- Plain JSON keeps the bytes of its first response. A library without the rule gets no cookie.
SELECT open(1, :named), close('{"status": 201}' || :cookies::jsonb, '{"b":1,"a":2}');
SELECT open(1, :named);
SELECT open(1);
-- A redirect, a binary body, an error, and own commits.
SELECT open(2, :named), close('{"status": 303, "has_effect": true, "headers": {"Location": "/", "Set-Cookie": "session=3"}}' || :cookies::jsonb);
SELECT open(3, :named), close('{"status": 200}' || :cookies::jsonb, '\xff00');
SELECT open(4, :named), close('{"status": 422, "undone": true}' || :cookies::jsonb);
SELECT attempt(5, 51, :named), mark(5, 51), end_attempt(51, 200, :cookies);
SELECT open(n, :named) FROM generate_series(2, 5) AS n;
-- Nothing is stored for a page without an effect, no cookie beside a secret, and JSON stays plain without one.
SELECT open(6, :named), close('{"status": 200, "headers": {"Content-Type": "text/html"}}' || :cookies::jsonb, '<p>');
SELECT open(7, :named), close('{"status": 201, "secret": true}' || :cookies::jsonb);
SELECT open(8, :named), close('{"status": 200, "cookies": []}', '{"cookies": ["of=the body"]}'), open(8, :named);
SELECT key, response_status, response_body FROM idempotency_keys WHERE key > key(5) ORDER BY key;
SELECT try($$SELECT open(9), close('{"status": 200, "cookies": "a=1"}')$$);
DELETE FROM idempotency_keys;
