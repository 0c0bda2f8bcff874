# Runs the rules about a slow server. A script sources this file after lib.sh.
# shellcheck shell=bash

# The rules mostly sleep, so they run side by side, each with a server and a process of the service. The command connects as libpq's
# variables say. Call finish_slow_rules after the last service.
start_slow_rules() { # SERVICE [RULE...] -- COMMAND...
  local name=$1 named=() rules rule
  shift
  while [ "$1" != -- ]; do named+=("$1") && shift; done
  rules=$(tests/conformance/protocol/check.py http://127.0.0.1 '' --list --slow-server --service "$name" "${named[@]}")
  for rule in $rules; do
    run_slow_rule "$name" "$rule" "${@:2}" &
    slow_rules+=($!)
    # Starting takes CPU time, so one service starts at a time.
    until [ -e "$work/started" ] || ! kill -0 $! 2>/dev/null; do sleep 0.1; done
    rm -f "$work/started"
  done
}
finish_slow_rules() {
  local job
  # bash forgets a job that has ended once its pid is used again, and returns 127. That job has printed its result.
  for job in "${slow_rules[@]}"; do wait "$job" 2>/dev/null || [ $? = 127 ] || failed=1; done
}
slow_rules=()

run_slow_rule() { # SERVICE RULE COMMAND...: in a subshell
  local started=$work/started port
  work=$(mktemp -d)
  chmod 755 "$work"
  trap finish EXIT
  port=$(free_port)
  start_server -c listen_addresses=127.0.0.1 -c port="$port"
  PGPORT=$port
  new_protocol_database test "${INSTALLATION:-extension}"
  sql test "SELECT FROM idempotency_configure('wait_timeout', NULL)"
  start_http_server env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=test "${@:3}"
  touch "$started"
  tests/conformance/protocol/check.py "$url" dbname=test --slow-server --timeout 60 --service "$1" "$2" |
    sed -E "/^#/d; s/^(not )?ok /&${SERVICE:-$1}: /" || { failed=1 && tail -n 20 "$work/server"; }
  kill -KILL -- "-$server"
  wait "$server" 2>/dev/null || true
  exit 0
}
