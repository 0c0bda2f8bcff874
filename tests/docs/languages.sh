#!/usr/bin/env bash
# Runs the functions in client/examples/languages: each language sends the same requests. Prints a line per response.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

tests/support/packages.sh php-cli php-pgsql ruby-pg
. tests/conformance/apps/go/toolchain.sh
. tests/conformance/apps/java/toolchain.sh
# Cargo itself refuses a compiler that is older than Cargo.toml says.
command -v cargo >/dev/null || { echo 'This needs Rust 1.100 or later on the PATH, from https://rustup.rs.' >&2 && exit 1; }

port=$(free_port)
cluster=$work/c
tests/support/cluster.sh start "$cluster" -c listen_addresses=127.0.0.1 -c "port=$port" -c lock_timeout=1s -c log_statement=all >/dev/null
database="host=127.0.0.1 port=$port user=postgres dbname=postgres"
principal=01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa
export REQUEST_USER=$principal
migrations/migrate up "$database" >/dev/null
sql "$database" "INSERT INTO principals VALUES ('$principal')" 'CREATE TABLE orders (sku text)' 'CREATE TABLE log (status integer)' \
  "CREATE FUNCTION conflict() RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END'"

sources=$work/src
cp -r tests/docs/languages "$sources"
cp client/examples/languages/*.* "$sources"

responds() { # PATTERN COMMAND...: with a status, headers, a body and the number of attempts
  timeout 60 "${@:2}" >"$work/response" 2>&1 || true
  cat "$work/response"
  grep -qE "$1" "$work/response"
}
respond() { # EXPECTED COMMAND...: the status of each response, and how often its handler ran
  timeout 60 "${@:2}" >"$work/response" 2>&1 || true
  cat "$work/response"
  [ "$(awk '{ print $1 ":" $NF }' "$work/response" | xargs)" = "$1" ]
}
# A request has four arguments: the key, a statement that its first attempt also runs, the status that its handler returns, and its path. The program
# prints the response and the number of attempts. Then it writes to the log, without a transaction.
# Its user is REQUEST_USER, and its handler returns headers, and an image with the status 200.
# If the statement fails and contains the word wrapped or caught, the handler does that with the error.
language() { # NAME COMMAND...
  local name=$1 key
  shift
  key=01890a5d-ac96-7b7c-8f89-$(printf '%s' "$name" | md5sum | cut -c 1-11)
  test_that "$name: after a conflict the request runs again" responds '^201 .*sku.* 2$' "$@" "${key}1" 'SELECT conflict()' 201 /orders
  test_that "$name: a retry gets the response" responds '^201 .*Idempotent-Replay.*sku.* 0$' "$@" "${key}1" 'SELECT' 201 /orders
  test_that "$name: an error is a response too" responds '^409 .*sku.* 1$' "$@" "${key}2" 'SELECT' 409 /orders
  test_that "$name: a lost connection" responds '^201 .*sku.* 2$' "$@" "${key}3" 'SELECT pg_terminate_backend(pg_backend_pid())' 201 /orders
  test_that "$name: a bug runs once" responds 'division by zero' "$@" "${key}4" 'SELECT 1 / 0' 201 /orders
  test_that "$name: the first request still runs" responds '^409 .*Retry-After.*request_in_progress.* 0$' "$@" "$running" 'SELECT' 201 /orders
  test_that "$name: two effects" is 2 "$database" "WITH made AS (DELETE FROM orders RETURNING 1) SELECT count(*) FROM made"

  sql "$database" 'TRUNCATE log'
  test_that "$name: requests share a connection" respond '201:1 201:0 409:1 409:0 400:0 422:0 500:1 503:1 201:2 409:0 201:0 500:1' "$@" \
    "${key}5" 'SELECT' 201 /orders "${key}5" 'SELECT' 201 /orders "${key}6" 'SELECT' 409 /orders "${key}6" 'SELECT' 201 /orders \
    'no UUID' 'SELECT' 201 /orders "${key}5" 'SELECT' 201 /others "${key}7" 'SELECT 1 / 0' 201 /orders "${key}7" 'SELECT' 503 /orders \
    "${key}7" 'SELECT pg_terminate_backend(pg_backend_pid())' 201 /orders "$running" 'SELECT' 201 /orders "${key}7" 'SELECT' 201 /orders \
    "${key}0" 'SELECT' 'no number' /orders
  test_that "$name: no transaction stays open" is '12|2' "$database" 'SELECT (SELECT count(*) FROM log), (SELECT count(*) FROM orders)'
  test_that "$name: the query belongs to the request" respond '201:1 201:0 422:0 422:0' "$@" "${key}8" 'SELECT' 201 '/orders?a=1?&b=%20' \
    "${key}8" 'SELECT' 201 '/orders?a=1?&b=%20' "${key}8" 'SELECT' 201 '/orders?a=2' "${key}8" 'SELECT' 201 /orders
  test_that "$name: the packages have the same fingerprint" is t "$database" \
    "SELECT request_sha256 = sha256(idempotency_fingerprint('POST', '/orders', '{}') || 'a=1?&b=%20') FROM idempotency_keys WHERE key = '${key}8'"
  sql "$database" "SELECT idempotency_configure('key_format', 'text')" >/dev/null
  test_that "$name: keys can be text" respond '201:1 201:0 201:1 201:0 201:1 201:0' "$@" \
    "\"$name 7\"" 'SELECT' 201 /orders "\"$name 7\"" 'SELECT' 201 /orders "$name-7" 'SELECT' 201 /orders "$name-7" 'SELECT' 201 /orders \
    "${key}9" 'SELECT' 201 /orders "${key}9" 'SELECT' 201 /orders
  sql "$database" "SELECT idempotency_configure('key_format', 'uuidv7')" 'TRUNCATE orders' >/dev/null
  follows_the_protocol "$name" "$key" "$@"
}
follows_the_protocol() { # NAME START-OF-ITS-KEYS COMMAND...
  local name=$1 key=$2 deadlock='DO $$ BEGIN RAISE deadlock_detected; END $$'
  local take_orders='WITH made AS (DELETE FROM orders RETURNING 1) SELECT count(*) FROM made'
  shift 2
  test_that "$name: a redirect has its headers" responds '^303 .*/thanks.*a=1.* 1$|^303 .*a=1.*/thanks.* 1$' "$@" "${key}a" 'SELECT' 303 /orders
  test_that "$name: a redirect is replayed" responds '^303 .*/thanks.* 0$' "$@" "${key}a" 'SELECT' 303 /orders
  test_that "$name: a redirect keeps its write" is 1 "$database" "$take_orders"
  test_that "$name: another 3xx after a write is an error" responds '^500 ' "$@" "${key}b" 'SELECT' 307 /orders
  test_that "$name: a caught error can be a stored response" respond '409:1 409:0' "$@" \
    "${key}b" 'SELECT 1 / 0 AS caught' 409 /orders "${key}b" 'SELECT' 201 /orders
  test_that "$name: neither of them has an effect" is 0 "$database" "$take_orders"
  test_that "$name: a wrapped deadlock runs again" respond 201:2 "$@" "${key}c" "$deadlock -- wrapped" 201 /orders
  test_that "$name: a handler can return bytes" responds '^200 .*image/png.* 00ff 1$' "$@" "${key}d" 'SELECT' 200 /orders
  test_that "$name: no header comes twice" test "$(grep -oi content-type "$work/response" | wc -l)" = 1
  test_that "$name: bytes are replayed" responds '^200 .*image/png.* 00ff 0$' "$@" "${key}d" 'SELECT' 200 /orders
  test_that "$name: a new user is added" respond '201:1 201:0' env REQUEST_USER="user of $name" "$@" \
    "${key}e" 'SELECT' 201 /orders "${key}e" 'SELECT' 201 /orders
  # Rust has no argument that is not UTF-8.
  test_that "$name: a key that is not ASCII gets 400" respond 400:0 "$@" "${key}$([ "$name" = Rust ] || printf '\377')$(printf '\303\251')" 'SELECT' 201 /orders
  test_that "$name: the statement that can wait does not have the body" opens_without_the_body "$key"
  sql "$database" 'TRUNCATE orders'
}
# The server logs each statement with its parameters. The body of each request is {}, or 7b7d.
opens_without_the_body() { # START-OF-KEYS
  grep -ai "parameters: .*$1" "$cluster/log" >"$work/parameters" && ! grep -E "[x\"']7b7d[\"']|'\{\}'" "$work/parameters"
}

running=01890a5d-ac96-7b7c-8f89-000000000001
psql --no-psqlrc --quiet "$database" \
  --command "BEGIN; SELECT idempotency_begin('$principal', '$running', 'a', sha256('')); SELECT pg_sleep(600)" >/dev/null 2>&1 &
becomes 1 "$database" "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%pg_sleep(600)%' AND wait_event = 'PgSleep'"

language PHP php "$sources/main.php" "${database// /;}"

language Ruby ruby "$sources/main.rb" "$database"

cp tests/docs/languages/go.* "$sources"
(cd "$sources" && go build -o main .)
language Go "$sources/main" "$database sslmode=disable"

mkdir "$work/java"
test_that 'Java: the driver' mvn --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
  -Dartifact=org.postgresql:postgresql:42.7.15 -DoutputDirectory="$work/java"
javac -d "$work/java" -cp "$work/java/*" "$sources"/{Main,KeyedRequest}.java
language Java java -cp "$work/java:$work/java/*" Main "jdbc:postgresql://127.0.0.1:$port/postgres?user=postgres"

mkdir -p "$work/rust/src"
cp tests/docs/languages/Cargo.toml "$work/rust"
cp "$sources"/*.rs "$work/rust/src"
(cd "$work/rust" && cargo build --quiet)
language Rust "${CARGO_TARGET_DIR:-$work/rust/target}/debug/main" "$database"

mkdir "$sources/node_modules"
ln -s "$(tests/support/node_modules.sh "$build")/postgres" "$sources/node_modules"
ln -s "$PWD/client/node" "$sources/node_modules/pg-idempotency"
language Node node "$sources/main.mjs" "postgres://postgres@127.0.0.1:$port/postgres"

export PYTHONPATH=client/python PYTHONDONTWRITEBYTECODE=1
language Python python3 "$sources/main.py" "$database"

# The key for a payment provider is that of the packages.
export PGHOST=127.0.0.1 PGPORT=$port PGUSER=postgres PGDATABASE=postgres
sql "$database" "SELECT idempotency_configure('key_format', 'text')" >/dev/null
keys=(01890A5D-AC96-7B7C-8F89-37C3D0A6C001 '"order 7"' order-7)
charge_keys() { # COMMAND...
  local key statement
  # All files show the same statement.
  statement=$(grep -ho "SELECT idempotency_key(principal.*" client/examples/languages/*.* | sort -u)
  for key in "${keys[@]}"; do
    sql "$database" "$statement FROM (VALUES ('$principal'::uuid, '$key')) AS request (principal, key)"
  done | diff - <("$@" "${keys[@]}")
}
test_that 'Python: the key for a payment provider' charge_keys python3 tests/docs/languages/charge.py
mkdir "$work/node"
cp tests/docs/languages/charge.mjs "$work/node"
npm install --silent --no-audit --no-fund --prefix "$work/node" express pg ./client/node
test_that 'Node: the key for a payment provider' charge_keys node "$work/node/charge.mjs"
