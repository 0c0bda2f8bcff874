#!/usr/bin/env bash
# Stores JSON that would fill the memory as jsonb, in a session with a memory cap, with both installations. Prints a line per test.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

cap=$((250 * 1024 * 1024)) # of private memory. As jsonb, the first body below took 420 MB.
id=01890ebf-d400-7b7c-8f89-000000000077
members="\"id\": \"$id\", \"version\": 7"
start_server

# Prints how the body is stored, its Location and ETag, and whether the first response and a replay have the bytes of the handler.
store() { # DATABASE SQL-FOR-THE-BODY
  psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname "$1" <<SQL
SELECT pg_backend_pid() AS pid, jsonb_build_object('user', '7', 'key', '01890ebf-d400-7' || substr(gen_random_uuid()::text, 16),
  'action', 'a', 'fingerprint', repeat('0', 64), 'location', '/{resource_id}') AS request \gset
\setenv PID :pid
\! tests/support/cluster.sh as '$cluster' prlimit --pid "\$PID" --data=$cap
\set body 'convert_to(${2//\'/\'\'}, ''UTF8'')'
BEGIN;
SELECT claim FROM idempotency_open(:'request') \gset
SELECT coalesce(body = :body, true) AS is_first_as_sent
FROM idempotency_close(:'claim', '{"status": 201, "headers": {"Content-Type": "application/json"}}', :body) \gset
COMMIT;
SELECT CASE WHEN response_status < 0 THEN 'as sent' ELSE 'jsonb' END FROM idempotency_keys WHERE key = (:'request'::jsonb ->> 'key')::uuid;
SELECT headers ->> 'Location', headers ->> 'ETag', :'is_first_as_sent', body = :body FROM idempotency_open(:'request');
SQL
}
gives() { diff <(echo "$1") <(store "${@:2}" 2>&1 | paste --serial --delimiters '|'); } # EXPECTED DATABASE SQL-FOR-THE-BODY

as_sent="as sent|/$id|\"7\"|t|t"
as_jsonb="jsonb|/$id|\"7\"|f|f"
for installation in extension portable; do
  new_database "$installation"
  migrations/migrate "$installation" "dbname=$installation" >/dev/null
  sql "$installation" "INSERT INTO principals VALUES (idempotency_key('user', '7'))"
  check() { test_that "$installation: $1" gives "$2" "$installation" "$3"; } # NAME EXPECTED SQL-FOR-THE-BODY
  object_with() { echo "'{' || $1 || ', $members}'"; }                       # SQL-FOR-MEMBERS

  check '10 MB of records' "$as_sent" \
    "$(object_with "'\"lines\":[' || repeat('{\"id\":12345,\"sku\":\"A-1\",\"qty\":2,\"price\":19.99,\"ok\":true},', 184000) || '0]'")"
  check '14 MB in an array' 'as sent|||t|t' "' [' || repeat('0,', 7000000) || '0]'"
  check '10 MB of members on the outermost level' "$as_sent" "$(object_with "repeat('\"a\":0,', 1700000) || '\"b\":0'")"
  check '10 MB in one string' "$as_sent" "$(object_with "'\"file\":\"' || repeat('x', 10000000) || '\"'")"
  check '10 MB that are not JSON' 'as sent|||t|t' "'{' || repeat('\"a\":0,', 1700000)"
  test_that "$installation: a body above the limit is refused before it is copied" \
    ends_with 3 'too large to be stored' store "$installation" "repeat('x', 70000000)"
  check 'large exponents' "$as_sent" "$(object_with "'\"a\":[' || repeat('1e131071,', 3000) || '0]'")"
  check 'large negative exponents' "$as_sent" "$(object_with "'\"a\":[' || repeat('1E-0016000 ,', 20000) || '0]'")"
  check 'a version with a large exponent' 'as sent|||t|t' "'{\"a\":[' || repeat('1e131071,', 20) || '0], \"version\": 1e131071}'"

  check 'the largest doubles are jsonb' "$as_jsonb" "$(object_with "'\"a\":[' || repeat('1.7e308,', 100) || '0]'")"
  check 'exponents in a string do not count' "$as_jsonb" "$(object_with "'\"a\":\"' || chr(92) || '\"' || repeat('1e131071,', 100) || '\"'")"
  check 'many strings beside an exponent are jsonb' "$as_jsonb" "$(object_with "'\"a\":[' || repeat('\"x\",', 200000) || '1e308]'")"
  check '2 MB of the smallest values are jsonb' "$as_jsonb" "$(object_with "'\"a\":[' || repeat('0,', 1048500) || '0]'")"
done
