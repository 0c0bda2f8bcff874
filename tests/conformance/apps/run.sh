#!/usr/bin/env bash
# Runs the conformance program against the services of Node, Python, Rails, Go and Java. Prints a line per test.
#
#   run.sh [--failover|--slow-server] SERVICE[,SERVICE...] [TEST...]    services.sh has the names, and an option chooses those rules
#
# A sibling framework (see services.sh) runs only the rules about HTTP and frameworks, unless COMBINATIONS=all.
# INSTALLATION=portable uses the SQL-only installation, and POOLER=pgbouncer connects through PgBouncer.
# ENCODING=SQL_ASCII gives the database that encoding.
# NODE_PACKAGES names other versions to install.
# MONITORING=sentry|opentelemetry runs the services of one language beside that library. To add a comment to each
# statement, use MONITORING=sqlcommenter in Node, and opentelemetry with SQL_COMMENTS=1 in Python.
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/apps/services.sh
. tests/conformance/side_by_side.sh
install_python_packages
export PYTHONDONTWRITEBYTECODE=1
rules=usual
case ${1:-} in --failover | --slow-server) rules=${1#--} && shift ;; esac
[ $# != 0 ] || { sed -n '4s/^#   /usage: /p' "$apps/run.sh" >&2 && trap - EXIT && rmdir "$work" && exit 2; }

language_of() { # SERVICE
  case $1 in
    django* | flask | fastapi) echo python ;;
    rails) echo ruby ;;
    go | go_*) echo go ;;
    java | java_jetty | spring_atomic) echo java ;;
    *) echo node ;;
  esac
}

install_newest_python_frameworks() { # PACKAGE...
  python3 -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile "$@" \
    django flask fastapi python-multipart gunicorn uvicorn 'sqlalchemy[asyncio]' 'psycopg[binary]' psycopg2-binary asyncpg
  export GUNICORN=$work/venv/bin/gunicorn
}

start_service() { start_http_server "${behind_proxy[@]}" "${service[@]}"; }

order() { # ROUTE KEY STATEMENT: writes the key as an effect, runs the statement, and prints the status
  local script
  script=$(PYTHONPATH=tests/conformance/protocol python3 -c \
    'from script import *; from sys import argv; print(script(write(argv[1]), sql(argv[2])))' "${@:2}")
  curl --silent --output "$work/body" --write-out '%{http_code}' --json '{}' "$url$1" \
    --header 'User: 7' --header "Idempotency-Key: $2" --header "Script: $script"
}

sleepers="pg_stat_activity WHERE wait_event = 'PgSleep'"
kill_during_an_order() { # ROUTE: sets $key, and starts a new process
  key=$(PYTHONPATH=tests/conformance/protocol python3 -c 'import trial; print(trial.new_key())')
  order "$1" "$key" 'SELECT pg_sleep(86400)' &
  becomes 1 test "SELECT count(*) FROM $sleepers" || return 1
  kill -KILL -- "-$server" || return 1
  start_service
}
has_one_effect() { is 1 test "SELECT count(*) FROM conformance.effects WHERE name = '$key'"; }

# The session ends in the middle of its statement, so a new process can run the retry at once.
survives_a_killed_process() {
  kill_during_an_order /plain || return 1
  becomes 0 test "SELECT count(*) FROM $sleepers" || return 1
  [ "$(order /plain "$key" 'SELECT 1')" = 201 ] && has_one_effect
}

retry_takes_over_from_a_killed_process() {
  kill_during_an_order /plain || return 1
  sql test "SELECT pg_terminate_backend(pid) FROM $sleepers" || return 1
  order /plain "$key" 'SELECT 1' && grep request_in_progress "$work/body" || return 1
  sql test "UPDATE idempotency_keys SET created_at = now() - interval '1 hour' WHERE key = '$key'"
  [ "$(order /plain "$key" 'SELECT 1')" = 201 ] && has_one_effect
}

refuses_the_retry_after_a_killed_process() {
  kill_during_an_order /own || return 1
  sql test "SELECT pg_terminate_backend(pid) FROM $sleepers" || return 1
  order /own "$key" 'SELECT 1' && grep request_in_progress "$work/body" || return 1
  sql test "UPDATE idempotency_keys SET created_at = now() - interval '1 hour' WHERE key = '$key'"
  order /own "$key" 'SELECT 1' && grep outcome_unknown "$work/body" && has_one_effect
}

test_middleware() { # SERVICE LANGUAGE
  test_that "$1: the tests in pytest" env SERVICE_URL="$url" SERVICE_LOG="$work/server" \
    PYTHONPATH="$apps" python3 -m pytest "$apps/middleware_test.py" "$apps/$2"
  test_that "$1: a killed process" refuses_the_retry_after_a_killed_process
}

# These need the log, the process or the pooler of a service that has run its rules.
test_what_no_client_sees() { # SERVICE
  case $1 in go | go_pq | java | java_jetty) test_middleware "$1" "$(language_of "$1")" && return ;; esac
  if [ "$1" = spring_atomic ]; then
    test_that "$1: a killed process" retry_takes_over_from_a_killed_process
    return
  fi
  test_that "$1: a handler without a statement gets a warning" grep 'ran no statement' "$work/server"
  test_that "$1: a killed process" survives_a_killed_process
  if [ -n "${POOLER:-}" ] && [ "$(language_of "$1")" = node ]; then
    test_that "$1: nothing is prepared behind the pooler" ends_with 0 '^ *0$' psql --no-psqlrc --tuples-only \
      --dbname "host=127.0.0.1 port=$port user=service dbname=test" --command 'SELECT count(*) FROM pg_prepared_statements'
  fi
}

read -ra packages <<<"${NODE_PACKAGES:-}"
case $(language_of "${1%%,*}"):${MONITORING:-} in
  *:) ;;
  node:sentry) packages+=(@sentry/node) ;;
  node:opentelemetry | node:sqlcommenter) packages+=(@opentelemetry/auto-instrumentations-node @opentelemetry/sdk-node) ;;
  python:sentry) install_newest_python_frameworks sentry-sdk ;;
  python:opentelemetry)
    install_newest_python_frameworks opentelemetry-sdk \
      opentelemetry-instrumentation-{asyncpg,django,fastapi,flask,psycopg,psycopg2,sqlalchemy}
    ;;
  *) echo "$1 cannot run with MONITORING=$MONITORING" >&2 && exit 2 ;;
esac
[ "$1" != next ] || packages+=("next@${NEXT_VERSION:-16}" pg react react-dom)
if [ "${#packages[@]}" != 0 ]; then
  install_node_services >/dev/null
  [ "$1" != next ] || rm "$work"/apps/{tsconfig.json,web/*.ts} # Next.js would install types for them
  npm install --silent --no-audit --no-fund --ignore-scripts --no-save --legacy-peer-deps \
    --prefix "$work/apps" "${packages[@]}" "$work"/pg-idempotency-*.tgz
fi

# The section of not_offered.ini, which is the same for other drivers and containers.
library_of() { sed -E 's/^go_pq$/go/; s/_(pgxpool|jetty)$//' <<<"$1"; } # SERVICE

if [ "$rules" != usual ]; then
  for name in ${1//,/ }; do
    choose_service "$name"
    if [ "$rules" = failover ]; then
      SERVICE=$name start_failover_rules "$(library_of "$name")" "${@:2}" -- "${service[@]}"
    else
      if [[ $name == django* ]]; then export WITHOUT_POOL=1; else unset WITHOUT_POOL; fi
      SERVICE=$name start_slow_rules "$(library_of "$name")" "${@:2}" -- "${service[@]}"
    fi
  done
  finish_started_rules
  exit 0
fi

start_protocol_server test "${INSTALLATION:-extension}"
behind_proxy=(env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test)
for name in ${1//,/ }; do
  choose_service "$name"
  start_service
  hand_over_to_pytest SERVICE_URL="$url" SERVICE_LOG="$work/server" PYTHONPATH="$PWD/$apps"
  selection=("${@:2}")
  if [ $# = 1 ] && is_sibling "$name" && ! all_combinations; then selection=(--only-framework); fi
  tests/conformance/protocol/check.py "$url" dbname=test --service "$(library_of "$name")" --log "$work/server" "${selection[@]}" |
    sed -E "s/^(not )?ok /&$name: /" || { failed=1 && tail -n 40 "$work/server"; }
  [ $# != 1 ] || test_what_no_client_sees "$name"
  stop_service "$server" 2>/dev/null
done
