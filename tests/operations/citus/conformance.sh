#!/usr/bin/env bash
# Runs the conformance program against two processes of the Express service on a Citus cluster. Prints a line per test.
# Usage: conformance.sh [TEST...]
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/citus/cluster.sh
install_python_packages
program=tests/conformance/protocol
export PYTHONDONTWRITEBYTECODE=1

start_citus
new_citus_database test
distribute_keys dbname=test >/dev/null
# With a deferred trigger on principals, the role adds users itself. Citus wants UPDATE for that too.
sql test 'CREATE ROLE service LOGIN' "SELECT FROM idempotency_grant('service')" 'GRANT INSERT, UPDATE ON principals TO service'

# Four tests put triggers on our tables. Citus runs those on the shards.
for node in coordinator worker1 worker2; do
  sql "$(on "$node" test)" 'SET citus.enable_ddl_propagation = off' 'ALTER DATABASE test SET citus.enable_unsafe_triggers = on'
done
sql test 'ALTER ROLE service SET citus.worker_min_messages = log' # or their INFO would not reach the proxy
psql --no-psqlrc --quiet --dbname test --file "$program/setup.sql"
# Those triggers count attempts, and Citus does not copy a sequence to the workers.
for node in worker1 worker2; do
  sql "$(on "$node" test)" 'CREATE SEQUENCE conformance.attempts' 'GRANT ALL ON conformance.attempts TO PUBLIC'
done

# Citus has a connection to a worker for each role, so another role would wait for the locks of the request.
sql test 'ALTER FUNCTION conformance.delete_user SECURITY INVOKER' 'GRANT SELECT, DELETE ON principals TO service'

# An effect in one transaction is colocated with its key. With own commits it is on any worker, so some of those commits have two phases.
sql test "ALTER TABLE conformance.effects ADD principal_id uuid NOT NULL
            DEFAULT coalesce(nullif(current_setting('app.principal', true), '')::uuid, gen_random_uuid())" \
  "SELECT create_distributed_table('conformance.effects', 'principal_id', colocate_with => 'idempotency_keys')" >/dev/null

install_node_services >/dev/null
start_protocol_proxy
start_service() {
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test node "$work/apps/express/protocol_express.mjs"
}
start_service
first=$url
mv "$work/server" "$work/first_server"
start_service

"$program/check.py" "$first" dbname=test --also "$url" --service express --service citus "$@" ||
  { failed=1 && tail -n 40 "$work/first_server" "$work/server"; }
