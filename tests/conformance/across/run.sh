#!/usr/bin/env bash
# Starts the conformance service of each library on one database, and runs replays_test.py. Prints a line per test.
# Its arguments go to pytest.
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/apps/services.sh
install_python_packages
export PYTHONDONTWRITEBYTECODE=1

start_server -c max_connections=200
new_database across migrations
export PGDATABASE=across SERVICES=
psql --no-psqlrc --quiet --file tests/conformance/protocol/setup.sql

servers=()
serve() { # NAME COMMAND...
  start_http_server "${@:2}"
  mv "$work/server" "$work/$1.log"
  servers+=("$server")
  SERVICES+=" $1=$url"
}
serve stage "$build/tests/stage_service" dbname=across
for name in express fastify hono django flask fastapi rails; do
  choose_service "$name"
  serve "$name" "${service[@]}"
done

hand_over_to_pytest
python3 -m pytest --verbose tests/conformance/across "$@" ||
  { failed=1 && tail -n 10 "$work"/*.log; }
for server in "${servers[@]}"; do stop_service "$server"; done
