#!/usr/bin/env bash
# Starts the conformance service of each library on one database, and runs replays_test.py. Prints a line per test.
# Called by tests/run.sh. Its arguments go to pytest.
. "$(dirname "$0")/../../support/lib.sh"
export PYTHONDONTWRITEBYTECODE=1

install_node_services >/dev/null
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
gunicorn=(env PYTHONPATH="$python_apps" gunicorn --bind 127.0.0.1:0)
serve stage "$build/tests/stage_service" dbname=across
serve express node "$work/apps/express/protocol_express.mjs"
serve fastify node "$work/apps/fastify/protocol_fastify.mjs"
serve hono node "$work/apps/web/protocol_hono.mjs"
serve django "${gunicorn[@]}" protocol_django:app
serve flask "${gunicorn[@]}" protocol_flask:app
serve fastapi "${gunicorn[@]}" --worker-class uvicorn.workers.UvicornWorker protocol_fastapi:app
serve rails env RUBYLIB=client/ruby/lib DATABASE_URL=postgresql:///across puma --bind tcp://127.0.0.1:0 "$apps/rails/protocol_rails.ru"

PYTHONPATH=tests/conformance/protocol /usr/bin/python3 -m pytest --verbose -p no:cacheprovider tests/conformance/across "$@" ||
  { failed=1 && tail -n 10 "$work"/*.log; }
for server in "${servers[@]}"; do stop_service "$server"; done
