#!/usr/bin/env bash
# Runs the conformance program of the protocol against Django, Flask and FastAPI. Prints a line per test.
# Called by tests/run.sh.
#
#   protocol.sh                                     all tests with all three
#   protocol.sh django|flask|fastapi [TEST...]      these tests with one of them
#   INSTALLATION=portable protocol.sh               uses the SQL-only installation
#   POOLER=pgbouncer protocol.sh                    connects through PgBouncer
#   MONITORING=sentry|opentelemetry protocol.sh     runs the newest frameworks from PyPI beside that library
#   MONITORING=opentelemetry SQL_COMMENTS=1 ...     lets it add a comment to each statement
. "$(dirname "$0")/../../../support/lib.sh"
program=tests/conformance/protocol
export PYTHONPATH=$python_apps PYTHONDONTWRITEBYTECODE=1

case ${MONITORING:-} in
  '') monitors=() ;;
  sentry) monitors=(sentry-sdk) ;;
  opentelemetry) monitors=(opentelemetry-sdk opentelemetry-instrumentation-{asyncpg,django,fastapi,flask,psycopg,psycopg2,sqlalchemy}) ;;
  *) echo "MONITORING has to be sentry, opentelemetry or empty, not $MONITORING" >&2 && exit 2 ;;
esac
gunicorn=gunicorn
if [ -n "${MONITORING:-}" ]; then
  tests/support/packages.sh python3-venv
  /usr/bin/python3 -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile "${monitors[@]}" \
    django flask fastapi python-multipart gunicorn uvicorn 'sqlalchemy[asyncio]' 'psycopg[binary]' psycopg2-binary asyncpg
  gunicorn=$work/venv/bin/gunicorn
fi

start_protocol_server protocol "${INSTALLATION:-extension}"

conforms() { # FRAMEWORK [TEST...]
  local worker=(--threads 64)
  [ "$1" != fastapi ] || worker=(--worker-class uvicorn.workers.UvicornWorker)
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=protocol "$gunicorn" --bind 127.0.0.1:0 "${worker[@]}" "protocol_$1:app"
  "$program/check.py" --service "$1" "$url" dbname=protocol "${@:2}" | sed -E "s/^(not )?ok /&$1: /" ||
    { failed=1 && tail -n 40 "$work/server"; }
  kill "$server"
  wait "$server" || true
}

if [ $# = 0 ]; then
  for framework in django flask fastapi; do conforms "$framework"; done
else
  conforms "$@"
fi
