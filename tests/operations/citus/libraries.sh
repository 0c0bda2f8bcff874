#!/usr/bin/env bash
# Runs the tests of libraries.py against each library, with the keys and the effects on the workers. Prints a line per test.
# It starts a cluster of its own.
#
#   PG_CONFIG=... libraries.sh [express|django|flask|fastapi|rails|stage|libpqxx ...]    with Citus installed for PG_CONFIG
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/apps/services.sh
. tests/operations/citus/cluster.sh
. tests/libpqxx/compile.sh
install_python_packages
protocol=tests/conformance/protocol
export PYTHONPATH=$protocol PYTHONDONTWRITEBYTECODE=1

usage() { sed -n '5s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2; }
has_citus || usage
[ $# != 0 ] || set -- express django flask fastapi rails stage libpqxx
for library; do
  [[ $library =~ ^(express|django|flask|fastapi|rails|stage|libpqxx)$ ]] || usage
done

start_citus
start_protocol_proxy
new_citus_database test
migrations/migrate up dbname=test >/dev/null
psql --no-psqlrc --quiet --dbname test --file "$protocol/setup.sql"
sql test 'DROP TRIGGER conformance_delete_principal ON principals' # a reference table can have none
distribute_keys dbname=test >/dev/null
# Citus connects to the workers as the current role, so clerk needs LOGIN.
sql test 'CREATE ROLE service LOGIN' "SELECT FROM idempotency_grant('service')" 'CREATE ROLE clerk LOGIN ROLE service' \
  'REVOKE USAGE ON SCHEMA public FROM PUBLIC' 'GRANT USAGE ON SCHEMA public TO service' \
  "SELECT create_distributed_table('conformance.effects', 'name')" \
  'CREATE TABLE conformance.orders (principal_id uuid)' 'GRANT ALL ON conformance.orders TO PUBLIC' \
  "SELECT create_distributed_table('conformance.orders', 'principal_id', colocate_with => 'idempotency_keys')" \
  "CREATE FUNCTION conformance.write(name text) RETURNS void LANGUAGE sql AS 'INSERT INTO conformance.effects VALUES (name)'" \
  "SELECT create_distributed_function('conformance.write(text)', 'name', colocate_with => 'conformance.effects')" >/dev/null
proxied="host=127.0.0.1 port=$port user=service dbname=test"

conforms() { # COMMAND...
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test "$@"
  tests/operations/citus/libraries.py "$url" dbname=test --service "$library" | sed -E "s/^(not )?ok /&$library: /" ||
    { failed=1 && tail -n 40 "$work/server"; }
  stop_service "$server" 2>/dev/null
}

# The first request tells the service that the database has no Citus.
survives_the_arrival_of_citus() { # COMMAND...
  new_database late migrations
  sql late "SELECT FROM idempotency_grant('service')"
  psql --no-psqlrc --quiet --dbname late --file "$protocol/setup.sql"
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=late "$@"
  test_that "$library: a service starts before Citus" "$protocol/check.py" "$url" dbname=late --service "$library" own_single_write_marks
  add_citus late
  sql late 'DROP TRIGGER conformance_delete_principal ON principals' "SELECT create_distributed_table('conformance.effects', 'name')" >/dev/null
  PGOPTIONS=--client-min-messages=warning distribute_keys dbname=late >/dev/null
  test_that "$library: then a write commits only with its mark" \
    tests/operations/citus/libraries.py "$url" dbname=late --service "$library" citus_single_write_commits_only_with_its_mark
  stop_service "$server" 2>/dev/null
}

for library; do
  case $library in
    stage) conforms "$build/tests/stage_service" "$proxied" ;;
    libpqxx)
      compile_object tests/libpqxx/data_layer.cpp "$work/data_layer.o" -O0
      compile_with_libpqxx tests/libpqxx/service.cpp "$work/service" -O0 "-Wl,$work/data_layer.o"
      conforms "$work/service" "$proxied"
      ;;
    *)
      choose_service "$library"
      conforms "${service[@]}"
      ;;
  esac
  case $library in
    express) survives_the_arrival_of_citus "${service[@]}" ;;
    flask)
      test_that 'flask: a rollback undoes the write of a function beside another connection' \
        env PYTHONPATH="$PYTHONPATH:$python_apps" PGUSER=service PGDATABASE=test tests/operations/citus/sessions.py
      ;;
  esac
done
