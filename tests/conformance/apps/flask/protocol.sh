#!/usr/bin/env bash
# Runs the conformance program of the protocol against Django, Flask and FastAPI. Prints a line per test.
# Called by tests/run.sh.
#
#   protocol.sh                                     all tests with all three
#   protocol.sh django|flask|fastapi [TEST...]      these tests with one of them
#   INSTALLATION=portable protocol.sh                    uses the SQL-only installation
. "$(dirname "$0")/../../../support/lib.sh"
program=tests/conformance/protocol
export PYTHONPATH=$python_apps PYTHONDONTWRITEBYTECODE=1
# The package has no option for these yet. The commit() of its drivers does not return the command tag.
without=create_principal,older_fingerprints,has_effect,resource_id,command_tags
with=own_commits,temporary_statuses,replay_cookies

start_protocol_server protocol "${INSTALLATION:-extension}"

conforms() { # FRAMEWORK [TEST...]
  local worker=(--threads 64)
  [ "$1" != fastapi ] || worker=(--worker-class uvicorn.workers.UvicornWorker)
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=protocol gunicorn --bind 127.0.0.1:0 "${worker[@]}" "protocol_$1:app"
  "$program/check.py" --with "$with" --without "$without" "$url" dbname=protocol "${@:2}" | sed -E "s/^(not )?ok /&$1: /" ||
    { failed=1 && tail -n 40 "$work/server"; }
  kill "$server"
  wait "$server" || true
}

if [ $# = 0 ]; then
  for framework in django flask fastapi; do conforms "$framework"; done
else
  conforms "$@"
fi
