#!/usr/bin/env bash
# Runs the conformance suite, a client's view over HTTP, against the example server in C++.
# Usage: tests/conformance/run.sh cpp|adapters|portable|payments
. "$(dirname "$0")/../support/lib.sh"

principals=01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa,01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb

conforms() { # FILTER COMMAND...: starts the server; these tests pass, and then it meets some accidents
  start_http_server "${@:2}"
  CONFORMANCE_URL=$url CONFORMANCE_PRINCIPALS=$principals "$build/tests/conformance_tests" --gtest_filter="${GTEST_FILTER:-$1}" || not_ok "$2"
  test_that 'a killed session' survives_a_killed_session
  test_that 'a lost COMMIT' survives_a_lost_commit
  test_that 'a lost response to COMMIT' survives_a_lost_response
  test_that 'a killed process' survives_a_killed_process "${@:2}"
  [ "$failed" = 0 ] || tail -n 40 "$work/server"
  stop_service "$server"
}

order() { # SKU [KEY]: prints the response and its status
  curl --silent --max-time 60 --write-out ' %{http_code}' "$url/api/v1/orders" --data "{\"sku\":\"$1\",\"quantity\":1}" --header "Authorization: Bearer ${principals%,*}" \
    --header 'Content-Type: application/json' ${2:+--header "Idempotency-Key: 01890a5d-ac96-7b7c-8f89-37c3d0a6c0$2"}
}
effects() { # EXPECTED SKU
  is "$1" orders "WITH gone AS (DELETE FROM orders WHERE sku = '$2' RETURNING 1), keys AS (DELETE FROM idempotency_keys) SELECT count(*) FROM gone"
}
# Stops the next order in the middle of its operation, then runs a statement. The variable waiting is the session of that order.
interrupt() { # STATEMENT
  psql --no-psqlrc --quiet --command "DO \$\$
    DECLARE
      waiting integer;
    BEGIN
      LOCK TABLE orders IN SHARE MODE;
      LOOP
        SELECT pid INTO waiting FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted;
        EXIT WHEN FOUND;
      END LOOP;
      $1
    END \$\$" &
  becomes t orders "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'orders'::regclass AND mode = 'ShareLock' AND granted)"
}

# The client sees one response, and there is one effect.
survives_a_killed_session() {
  interrupt 'PERFORM pg_terminate_backend(waiting, 60000);' || return 1
  order KILLED cc | tee "$work/response" && grep -q ' 201$' "$work/response" && effects 1 KILLED
}

# Without a key nobody knows whether the order was made, so the request does not run again.
outcome_is_unknown() { order LOST | tee "$work/response" && grep -q 'outcome_unknown.* 500$' "$work/response"; }
is_made() { order LOST dd | tee "$work/response" && grep -q ' 201$' "$work/response" && effects 1 LOST; }

# The session ends before it has committed. Only the real COMMIT fills a held cursor. A library runs a deferred trigger earlier.
survives_a_lost_commit() {
  sql orders 'CREATE SEQUENCE commits' "CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN
      IF nextval('commits') = 1 THEN
        EXECUTE 'DECLARE lose CURSOR WITH HOLD FOR SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)';
      END IF;
      RETURN NULL;
    END \$\$" 'CREATE TRIGGER lose AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION lose()' || return 1
  outcome_is_unknown && effects 0 LOST && sql orders 'ALTER SEQUENCE commits RESTART' && is_made
  local status=$?
  sql orders 'DROP FUNCTION lose CASCADE' 'DROP SEQUENCE commits'
  return $status
}

# The session has committed, and the client does not hear of it.
survives_a_lost_response() {
  sql orders 'CREATE SEQUENCE commits' "CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN
      PERFORM nextval('commits');
      RAISE WARNING 'conformance: lose the reply to COMMIT';
      RETURN NULL;
    END \$\$" 'CREATE TRIGGER lose AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION lose()' || return 1
  outcome_is_unknown && effects 1 LOST && is_made && is 2 orders 'SELECT last_value FROM commits'
  local status=$?
  sql orders 'DROP FUNCTION lose CASCADE' 'DROP SEQUENCE commits'
  return $status
}

# The retry goes to a new process, and runs at once.
survives_a_killed_process() { # COMMAND...
  interrupt 'WHILE EXISTS (SELECT FROM pg_locks WHERE pid = waiting AND NOT granted) LOOP END LOOP;' || return 1
  order KILLED ee &
  becomes t orders "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted)" || return 1
  kill -KILL -- "-$server" || return 1
  start_http_server "$@"
  order KILLED ee | tee "$work/response" && grep -q ' 201$' "$work/response" && effects 1 KILLED
}

start_server
if [ "${1:-}" = portable ]; then
  new_database orders
  migrations/migrate portable dbname=orders
else
  new_database orders migrations
fi
export PGDATABASE=orders PYTHONDONTWRITEBYTECODE=1
psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --file client/examples/orders/schema.sql \
  --command "INSERT INTO principals SELECT id::uuid FROM regexp_split_to_table('$principals', ',') AS id"
mkdir "$work/l"
tests/conformance/protocol/proxy.py "$PGHOST" "$PGPORT" --folder "$work/l" >"$work/proxy" &
await_text . "$work/proxy" $! >/dev/null
database="host=$work/l port=5432 user=postgres dbname=orders"
case ${1:-} in
  cpp)
    conforms '*' "$build/orders_server" --conninfo "$database" --listen 127.0.0.1:0 --http httplib --demo --threads 64
    ;;
  adapters)
    # Again with the tests that could tell the other HTTP library and a transaction pooler apart.
    pooled=$(tests/support/pgbouncer.sh start "$work/p" "$database")
    conforms 'Http.*:Concurrent.*:Retry.*' \
      "$build/orders_server" --conninfo "$pooled dbname=orders" --listen 127.0.0.1:0 --http beast --demo --threads 64 --transaction-pooler
    tests/support/pgbouncer.sh stop "$work/p"
    ;;
  portable)
    # With the functions of sql/portable, through a transaction pooler.
    pooled=$(tests/support/pgbouncer.sh start "$work/p" "$database")
    conforms '*' "$build/orders_server" --conninfo "$pooled dbname=orders" --listen 127.0.0.1:0 --http httplib --demo --threads 64 --transaction-pooler
    tests/support/pgbouncer.sh stop "$work/p"
    ;;
  payments) # with a second argument transaction, the handler has no steps. A third one is the number of payments.
    install_node_services
    test_that "${3:-a thousand} payments: ${2:-steps}" node "$work/apps/express/payments.mjs" "${2:-steps}" "${@:3}"
    sed 's/^/# /' "$work/log" # its figures
    ;;
  *) echo 'usage: tests/conformance/run.sh cpp|adapters|portable|payments' >&2 && exit 2 ;;
esac
