#!/usr/bin/env bash
# Runs the conformance suite, a client's view over HTTP, against an example server.
# Called by tests/run.sh: tests/conformance/run.sh cpp|adapters|python|node|next|rails|portable|payments
. "$(dirname "$0")/../support/lib.sh"

principals=01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa,01890a5d-ac96-7b7c-8f89-37c3d0a6c0bb
# The counters are the C++ library's, and so is the rule for queries.
for_packages=-Http.MetricsCountReplays:Reuse.AQueryIsRefused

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

keeps_contract() { # LIBRARY COMMAND...: the handlers of contract.py in this service
  start_http_server "${@:2}"
  tests/conformance/contract.py "$url" "$1" "$work/server" || { failed=1 && tail -n 40 "$work/server"; }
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
  interrupt 'PERFORM pg_terminate_backend(waiting, 60000);'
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
    END \$\$" 'CREATE TRIGGER lose AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION lose()'
  outcome_is_unknown && effects 0 LOST && sql orders 'ALTER SEQUENCE commits RESTART' && is_made
  local status=$?
  sql orders 'DROP FUNCTION lose CASCADE' 'DROP SEQUENCE commits'
  return $status
}

# The session has committed, and the client does not hear of it.
survives_a_lost_response() {
  touch "$work/l/lose"
  outcome_is_unknown && effects 1 LOST && touch "$work/l/lose" && is_made && [ ! -e "$work/l/lose" ]
}

# The retry goes to a new process, and runs at once.
survives_a_killed_process() { # COMMAND...
  interrupt 'WHILE EXISTS (SELECT FROM pg_locks WHERE pid = waiting AND NOT granted) LOOP END LOOP;'
  order KILLED ee &
  becomes t orders "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted)"
  kill -KILL -- "-$server"
  start_http_server "$@"
  order KILLED ee | tee "$work/response" && grep -q ' 201$' "$work/response" && effects 1 KILLED
}

has_no_prepared_statement() { # CONNINFO
  [ "$(psql --no-psqlrc --tuples-only --no-align --dbname "$1" --command 'SELECT count(*) FROM pg_prepared_statements')" = 0 ]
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
  --command 'CREATE TABLE effects (name text)' --command 'CREATE TABLE customers (id serial PRIMARY KEY, name text UNIQUE)' \
  --command "INSERT INTO principals SELECT id::uuid FROM regexp_split_to_table('$principals', ',') AS id"
mkdir "$work/l"
tests/support/lossy_proxy.py "$work/l" "$PGHOST" &
until [ -e "$work/l/.s.PGSQL.5432" ]; do sleep 0.05; done
database="host=$work/l port=5432 user=postgres dbname=orders"
case ${1:-} in
  cpp)
    conforms '*' "$build/orders_server" --conninfo "$database" --listen 127.0.0.1:0 --http httplib --demo --threads 64
    ;;
  adapters)
    keeps_contract cpp "$build/tests/contract_server" "$database"
    # Again with the tests that could tell the other HTTP library and a transaction pooler apart.
    pooled=$(tests/support/pgbouncer.sh start "$work/p" "$database")
    conforms 'Http.*:Concurrent.*:Retry.*' \
      "$build/orders_server" --conninfo "$pooled dbname=orders" --listen 127.0.0.1:0 --http beast --demo --threads 64 --transaction-pooler
    tests/support/pgbouncer.sh stop "$work/p"
    ;;
  python)
    export PYTHONPATH=$python_apps
    serve="env PGHOST=$work/l gunicorn --bind 127.0.0.1:0"
    conforms "$for_packages" $serve --threads 64 django_service:app
    keeps_contract django $serve --threads 16 contract_django:app
    keeps_contract flask $serve --threads 16 contract_flask:app
    keeps_contract fastapi $serve --worker-class uvicorn.workers.UvicornWorker contract_fastapi:app
    all_combinations || exit 0
    conforms 'Retry.*:StoredFinal.*' env ATOMIC_REQUESTS=yes $serve --threads 64 django_service:app
    conforms "$for_packages" $serve --threads 64 flask_service:app
    conforms "$for_packages" $serve --worker-class uvicorn.workers.UvicornWorker fastapi_service:app
    ;;
  node)
    install_node_services
    "$work/node_modules/.bin/tsc" --project "$work/apps"
    conforms "$for_packages" env PGHOST="$work/l" node "$work/apps/express/express.mjs"
    for service in express.mjs fastify.mjs nest.js; do
      keeps_contract "${service%.*}" node "$work/apps/${service%.*}/contract_$service"
    done
    keeps_contract web node "$work/apps/web/contract_hono.js"
    test_that 'payments in steps' node "$work/apps/express/payments.mjs" steps 50
    all_combinations || exit 0
    for service in fastify.mjs nest.js; do
      conforms "$for_packages" env PGHOST="$work/l" node "$work/apps/${service%.*}/$service"
    done
    keeps_contract express env EXPRESS=express-4 node "$work/apps/express/contract_express.mjs"
    # Again with the tests that could tell the versions of Express, and a transaction pooler, apart.
    pooled=$(tests/support/pgbouncer.sh start "$work/p" "$database")
    conforms 'Http.*:Concurrent.*:Replay.*:Retry.*:StoredFinal.*-Http.MetricsCountReplays' \
      env PGHOST="$work/p" PGPORT=6432 EXPRESS=express-4 node "$work/apps/express/express.mjs"
    test_that 'nothing is prepared behind it' has_no_prepared_statement "$pooled dbname=orders"
    tests/support/pgbouncer.sh stop "$work/p"
    ;;
  rails)
    export RUBYLIB=client/ruby/lib DATABASE_URL="postgresql:///orders?pool=64"
    serve="env PGHOST=$work/l puma --bind tcp://127.0.0.1:0"
    conforms "$for_packages" $serve --threads 64 tests/conformance/apps/rails/rails_service.ru
    keeps_contract rails $serve --threads 16 tests/conformance/apps/rails/contract_rails.ru
    ;;
  portable)
    # Each library with the functions of sql/portable.sql, the first one through a transaction pooler.
    pooled=$(tests/support/pgbouncer.sh start "$work/p" "$database")
    conforms '*' "$build/orders_server" --conninfo "$pooled dbname=orders" --listen 127.0.0.1:0 --http httplib --demo --threads 64 --transaction-pooler
    tests/support/pgbouncer.sh stop "$work/p"
    all_combinations || exit 0
    PYTHONPATH=$python_apps conforms "$for_packages" env PGHOST="$work/l" gunicorn --bind 127.0.0.1:0 --threads 64 flask_service:app
    INSTALLATION=portable /usr/bin/python3 -m pytest --verbose client/python/tests/test_payments.py || failed=1
    RUBYLIB=client/ruby/lib DATABASE_URL='postgresql:///orders?pool=64' conforms "$for_packages" \
      env PGHOST="$work/l" puma --bind tcp://127.0.0.1:0 --threads 64 tests/conformance/apps/rails/rails_service.ru
    install_node_services
    conforms "$for_packages" env PGHOST="$work/l" node "$work/apps/express/express.mjs"
    ;;
  next)
    install_node_services
    "$work/node_modules/.bin/tsc" --project "$work/apps"
    rm "$work/apps/tsconfig.json" # Next.js would install types for it
    npm install --no-audit --no-fund --ignore-scripts --no-save --prefix "$work/apps" next@15 react react-dom "$work"/pg-idempotency-*.tgz
    keeps_contract web env NEXT_TELEMETRY_DISABLED=1 node "$work/apps/web/contract_next.mjs"
    ;;
  payments) # with a second argument transaction, the handler has no steps
    install_node_services
    test_that "a thousand payments: ${2:-steps}" node "$work/apps/express/payments.mjs" "${2:-steps}"
    sed 's/^/# /' "$work/log" # its figures
    ;;
  *) echo 'usage: tests/conformance/run.sh cpp|adapters|python|node|next|rails|portable|payments' >&2 && exit 2 ;;
esac
