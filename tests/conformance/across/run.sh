#!/usr/bin/env bash
# Starts the conformance service of each library on one database, and runs the tests of this folder. Prints a line per test.
# Its arguments go to pytest. With INSTALLATION=portable, the database has the SQL-only installation.
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/apps/services.sh
install_python_packages
export PYTHONDONTWRITEBYTECODE=1

# Without vacuum and images of whole pages, the WAL has only what the requests write.
start_server -c max_connections=200 -c autovacuum=off -c full_page_writes=off
new_database across
installation=${INSTALLATION:-extension}
migrations/migrate "${installation/extension/up}" dbname=across >/dev/null
export PGDATABASE=across SERVICES='' SERVER_LOG=$cluster/log
psql --no-psqlrc --quiet --file tests/conformance/protocol/setup.sql
export NODE_OPTIONS=--max-http-header-size=1000000 # a script carries its response

servers=()
serve() { # NAME COMMAND...
  start_http_server "${@:2}"
  mv "$work/server" "$work/$1.log"
  servers+=("$server")
  SERVICES+=" $1=$url"
}
serve stage env SEALED=1 "$build/tests/stage_service" dbname=across
serve plain_stage "$build/tests/stage_service" dbname=across
for name in express fastify hono django flask fastapi rails go; do
  choose_service "$name"
  serve "$name" "${service[@]}"
done
start_protocol_proxy # JDBC needs TCP
choose_service java
serve java env PGHOST=127.0.0.1 PGPORT="$port" "${service[@]}"

choose_service express
serve before_rotation env IDEMPOTENCY_SECRET="${IDEMPOTENCY_SECRET#*,}" "${service[@]}"
serve foreign env IDEMPOTENCY_SECRET="$(openssl rand -hex 32)" "${service[@]}"

# The services of 1.11, the last release that writes format 5.
old=$work/old
tests/support/release.sh unpack 1.11 "$old" client/{node,python,ruby} "$apps"
mkdir "$old/node_modules" && cp -r "$old/client/node" "$old/node_modules/pg-idempotency"
serve old_express env SERVICE=express node "$old/$apps/express/protocol_express.mjs"
for name in django rails; do
  choose_service "$name"
  serve "old_$name" env --chdir "$old" "${service[@]}"
done

hand_over_to_pytest
python3 -m pytest --verbose tests/conformance/across "$@" ||
  { failed=1 && tail -n 10 "$work"/*.log; }
for server in "${servers[@]}"; do stop_service "$server"; done
