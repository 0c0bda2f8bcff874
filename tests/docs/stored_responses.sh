#!/usr/bin/env bash
# Checks what docs/limits.md says about a stored response, and that client/examples/story.sql prints story.out.
. "$(dirname "$0")/../support/lib.sh"

start_server

first_response() { # DATABASE EXPRESSION LABEL: the handler returns the JSON with this label
  psql --no-psqlrc --quiet --tuples-only --no-align --dbname "$1" \
    --set json="$(tests/support/manual.py example "$3")" <<SQL
BEGIN;
INSERT INTO principals VALUES (idempotency_key('user', '1'));
SELECT $2
FROM idempotency_open(jsonb_build_object('user', '1', 'key', 'k', 'key_format', 'text',
    'action', 'a', 'fingerprint', repeat('0', 64))) AS opened,
  idempotency_close(opened.claim,
    '{"status": 201, "headers": {"Content-Type": "application/json"}}', :'json') AS closed;
ROLLBACK;
SQL
}
is_sent_as() { # DATABASE EXPRESSION LABEL EXPECTED-LABEL
  diff <(tests/support/manual.py example "$4") <(first_response "${@:1:3}")
}
for installation in extension portable; do
  new_database "$installation"
  migrations/migrate "$installation" "dbname=$installation" >/dev/null
  test_that "$installation: a version in the body becomes an ETag" is_sent_as "$installation" \
    "'ETag: ' || (closed.headers::jsonb ->> 'ETag')" stored-version stored-etag
  test_that "$installation: storing respells a number" is_sent_as "$installation" \
    "convert_from(closed.body, 'UTF8')" stored-number-sent stored-number-received
done

new_database story migrations
story() {
  psql --no-psqlrc --quiet --dbname story --set ON_ERROR_STOP=1 --file client/examples/orders/schema.sql \
    --command "INSERT INTO principals VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa'), ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb')"
  PGDATABASE=story psql --no-psqlrc --quiet <client/examples/story.sql 2>&1 | diff client/examples/story.out -
}
test_that 'psql: the story' story
