#!/usr/bin/env bash
# Stores JSON that would fill the memory as jsonb, in a session with a memory cap, with both installations. Prints a line per test.
# Also computes the fingerprints of deep JSON and long tokens under that cap.
. "$(dirname "$0")/../support/lib.sh"

# psql ignores a shell command that fails, so the commands that set the cap end their psql instead.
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
\! tests/support/cluster.sh as '$cluster' prlimit --pid "\$PID" --data=$cap || kill "\$PPID"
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

# Runs statements under the cap. The table "request" has the body, so they spend no time on making it.
with_request() { # DATABASE SQL-FOR-THE-BODY STATEMENTS
  psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --dbname "$1" <<SQL
CREATE TEMPORARY TABLE request (body text);
ALTER TABLE request ALTER body SET STORAGE EXTERNAL;
INSERT INTO request VALUES ($2) RETURNING pg_backend_pid() AS pid \gset
\setenv PID :pid
\! tests/support/cluster.sh as '$cluster' prlimit --pid "\$PID" --data=$cap || kill "\$PPID"
$3;
SQL
}
covers_all_digits() { # DATABASE
  local rounded exact
  rounded=$(printf 'POST\n/\n-0.3333333333333333' | sha256sum)
  exact=$({ printf 'POST\n/\n"' && head --bytes=16000000 /dev/zero | tr '\0' 3 && printf '"'; } | sha256sum)
  ends_with 0 "^${rounded:0:32}ff494b4e${exact:40:24}$" with_request "$1" "' -0.' || repeat('3', 16000000)" \
    "SELECT encode(idempotency_fingerprint('POST', '/', body), 'hex') FROM request"
}
has_fingerprint_of() { # DATABASE SQL-FOR-THE-BODY SQL-FOR-THE-HASHED-TEXT
  ends_with 0 '^t$' with_request "$1" "$2" \
    "SELECT idempotency_fingerprint('POST', '/', body) = sha256(convert_to(E'POST\n/\n' || $3, 'UTF8')) FROM request"
}
nested() { echo "repeat('$2', $1) || $3 || repeat('$4', $1)"; } # TIMES OPENING SQL-FOR-THE-VALUE CLOSING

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

long_string="to_json(repeat('x', 600000))::text"
for installation in extension portable; do
  check() { test_that "$installation: the fingerprint of $1" has_fingerprint_of "$installation" "${@:2}"; }

  check 'deep arrays' "$(nested 499 '[1.0, ' "$long_string" ', 2.0]')" "$(nested 499 '[1,' "$long_string" ',2]')"
  check 'deep objects' \
    "$(nested 499 '{"c":"\u0001","b":' "$long_string" ',"a":null}')" "$(nested 499 '{"a":null,"b":' "$long_string" ',"c":"\u0001"}')"
  check 'a duplicate name in a large child' "$(nested 1 '[ {"a":0,"a":' "$long_string" '}]')" body
  test_that "$installation: the fingerprint of a long number" covers_all_digits "$installation"
  check 'long white space' "' true' || repeat(' ', 16000000)" "'true'"

  # Without the timeout, the SQL-only installation would need many minutes.
  test_that "$installation: statement_timeout ends a fingerprint" \
    ends_with 3 'due to statement timeout' with_request "$installation" "$(nested 499 '[' "repeat('1e-7,', 3000000) || '0'" ']')" \
    "SET statement_timeout = '20ms'; SELECT idempotency_fingerprint('POST', '/', body) FROM request"
done

# Parsing the text again at each level would take about 15 times as long.
depth_costs_no_time() {
  local numbers="'[' || repeat('1,', 50000) || '1]'"
  cpu_ticks_for() { # SQL-FOR-THE-BODY
    local ticks="SELECT f[14]::integer + f[15]::integer FROM string_to_array(pg_read_file('/proc/self/stat'), ' ') AS f"
    sql portable "SELECT FROM idempotency_fingerprint('POST', '/', $1)" "$ticks"
  }
  [ "$(cpu_ticks_for "$(nested 490 '[' "$numbers" ']')")" -lt $((6 * $(cpu_ticks_for "$numbers"))) ]
}
test_that 'portable: deep arrays take about as long as flat ones' depth_costs_no_time
test_that 'portable: a large value below 500 arrays is hashed as it is' \
  has_fingerprint_of portable "$(nested 500 '[ ' "to_json(repeat('x', 2000))::text" ']')" body
