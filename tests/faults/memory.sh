#!/usr/bin/env bash
# The memory of a backend stays flat while it refuses a hundred thousand calls, each kind in a session of its own, or deletes many keys, and that of
# the orders server while it handles requests. Prints a line per kind.
# Usage: tests/faults/memory.sh [CALLS_EACH [REQUESTS]]
. "$(dirname "$0")/../support/lib.sh"

calls=${1:-8000} requests=${2:-20000}
start_server -c shared_buffers=1MB # which count as memory of the backend that uses them
migrations/migrate up dbname=postgres >/dev/null
session() { psql --no-psqlrc --quiet --tuples-only --no-align --set VERBOSITY=sqlstate "$@"; }
sql postgres "INSERT INTO principals (id) VALUES ('00000000-0000-7000-8000-000000000001')"

lines() { awk -v line="$1" -v count="$2" 'BEGIN { while (count-- > 0) print line }'; } # TEXT COUNT
# The memory of a backend without the shared part, in kilobytes, as the kernel counts it.
rss="SELECT substring(pg_read_file('/proc/' || pg_backend_pid() || '/status') FROM 'RssAnon:\s*(\d+) kB');"

# Each line fails with this SQLSTATE, and the lines behind the first ones, which fill caches, take no memory: fewer than 32 bytes a call.
flat() { # NAME SQLSTATE LINE [FAILURES-OF-A-LINE]
  local name=$1 sqlstate=$2 line=$3 each=${4:-1} before after refused bound
  local rounds=$((calls / each)) warmup=$((calls / each / 8 + 1))
  bound=$((calls * 32 / 1024))
  {
    echo 'SET log_min_messages = panic;'
    lines "$line" "$warmup"
    echo "$rss"
    lines "$line" "$rounds"
    echo "$rss"
  } | session >"$work/rss" 2>"$work/errors"
  { read -r before && read -r after; } <"$work/rss"
  refused=$(grep -cE "ERROR: +$sqlstate\$" "$work/errors" || true)
  if [ "$refused" = $((warmup + rounds)) ] && [ "$(wc -l <"$work/rss")" = 2 ] && [ $((after - before)) -le "$bound" ]; then
    ok "$name: $calls calls, $((after - before)) kB more"
  else
    not_ok "$name: $before kB, then $after kB; $refused of $((warmup + rounds)) lines failed with $sqlstate"
    sort "$work/errors" | uniq -c | sort -rn | sed -n 1,5p
  fi
}

principal="'00000000-0000-7000-8000-000000000001'"
key="'01890a5d-ac96-7b7c-8f89-37c3d0a6c001'"
begin="idempotency_begin($principal, $key, 'orders.create', sha256('x'))"
# A line of PL/pgSQL that catches this a hundred times, a savepoint each, and fails at last with the last one's SQLSTATE.
caught() { # STATEMENT
  echo "DO \$\$ DECLARE state text; BEGIN FOR i IN 1..100 LOOP BEGIN $1 EXCEPTION WHEN OTHERS THEN state := SQLSTATE; END; END LOOP;" \
    "RAISE EXCEPTION USING ERRCODE = state; END \$\$;"
}

flat null_principal 22004 "SELECT idempotency_begin(NULL, $key, 'orders.create', sha256('x'));"
flat short_fingerprint 22023 "SELECT idempotency_begin($principal, $key, 'orders.create', 'x');"
flat path_with_query 22023 "SELECT idempotency_fingerprint('POST', '/orders?a=b');"
flat body_that_is_not_json 22P02 "SELECT idempotency_end_request($principal, $key::text, 200, '{');"
flat principal_that_is_not_there 23503 "SELECT idempotency_begin('00000000-0000-7000-8000-000000000002', $key, 'orders.create', sha256('x'));"
flat left_in_progress IK002 "SELECT $begin;"
flat completed_without_begin IK003 "SELECT idempotency_complete($principal, $key, 201, '{}');"
flat status_not_final IK004 "SELECT idempotency_save_final($principal, $key, 'orders.create', sha256('x'), 500, '{}');"
flat savepoint_and_bad_argument 22023 "$(caught "PERFORM idempotency_begin($principal, $key, '', sha256('x'));")" 100
flat savepoint_and_principal_that_is_not_there 23503 \
  "$(caught "PERFORM idempotency_begin('00000000-0000-7000-8000-000000000002', $key, 'orders.create', sha256('x'));")" 100
flat savepoint_and_started_key 22012 "$(caught "PERFORM $begin; PERFORM 1 / 0;")" 100
# The wait for another session's key.
mkfifo "$work/holder"
session <"$work/holder" >"$work/held" &
exec 3>"$work/holder"
echo "BEGIN; SELECT outcome FROM $begin;" >&3
await_text started "$work/held" >/dev/null
calls=$((calls / 4))
flat wait_that_times_out IK001 "SET lock_timeout = 1; SELECT $begin;"
exec 3>&-

# The cleanup needs as much memory for 200,000 keys as for 2,000.
peak_of_cleanup() { # KEYS
  sql postgres "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
    SELECT $principal, gen_random_uuid(), 'orders.create', sha256('x'), now() - interval '1 hour' FROM generate_series(1, $1)"
  session --command 'CALL idempotency_cleanup()' \
    --command "SELECT substring(pg_read_file('/proc/' || pg_backend_pid() || '/status') FROM 'VmHWM:\s*(\d+) kB') WHERE NOT EXISTS (SELECT FROM idempotency_keys)" 2>/dev/null
}
before=$(peak_of_cleanup 2000) after=$(peak_of_cleanup 200000)
if [ $((after - before)) -lt 4096 ]; then
  ok "cleanup of 200000 keys: $((after - before)) kB more than for 2000"
else
  not_ok "cleanup: $before kB for 2000 keys, $after kB for 200000"
fi

# Erasing one guest needs little memory, although all guests share a principal. Their actions have paths, and their keys look like those of steps.
peak_of_erasure() { # KEYS OF OTHER GUESTS
  sql postgres "INSERT INTO principals VALUES (idempotency_key('guests')) ON CONFLICT DO NOTHING" "TRUNCATE idempotency_keys" \
    "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
     SELECT idempotency_key('guests'), idempotency_key(n::text), format('POST /carts/%s/items', n), '', 'infinity' FROM generate_series(1, $1) AS n"
  session --command "SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\s*(\d+) kB')
    FROM idempotency_erase('eve', guest => true, keys => ARRAY(SELECT generate_series(1, 20)::text))"
}
before=$(peak_of_erasure 2000) after=$(peak_of_erasure 20000)
test_that "erasing a guest beside 20000 keys: $((after - before)) kB more than beside 2000" test $((after - before)) -lt 16384

# The orders server: each request has a key of its own.
psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --file client/examples/orders/schema.sql
"$build/orders_server" --conninfo "$conninfo" --listen 127.0.0.1:0 >"$work/server" 2>&1 &
server=$!
url=$(await_text 'http://.*' "$work/server" "$server")
send() { # FIRST LAST
  seq -f "%012.0f" "$1" "$2" | awk -v url="$url/api/v1/orders" '{
    print "next\nurl = " url "\ndata = \"{\\\"sku\\\": \\\"A\\\", \\\"quantity\\\": 1}\"\nheader = \"Idempotency-Key: 01890a5d-ac96-7b7c-8f89-" $1 "\""
    print "header = \"Authorization: Bearer 00000000-0000-7000-8000-000000000001\"\nheader = \"Content-Type: application/json\""
    print "write-out = \"%{http_code}\\n\"\noutput = /dev/null" }' >"$work/requests"
  curl --silent --config "$work/requests" | grep -c '^201$' || true
}
rss_of_server() { awk '/RssAnon/ { print $2 }' "/proc/$server/status"; }
received=$(send 1 $((requests / 8))) before=$(rss_of_server) first=$((requests / 8 + 1))
while [ "$first" -le "$requests" ]; do
  last=$((first + 9999 < requests ? first + 9999 : requests))
  received=$((received + $(send "$first" "$last"))) first=$((last + 1))
done
more=$(($(rss_of_server) - before))
if [ "$received" = "$requests" ] && [ "$more" -lt 1024 ]; then
  ok "orders server: $requests requests, $more kB more"
else
  not_ok "orders server: $received of $requests requests had a 201, $more kB more"
fi
