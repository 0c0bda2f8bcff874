# Runs the rules about a slow server and about failovers. A script sources this file after lib.sh.
#
# These rules mostly wait, so they run side by side, in jobs that each have a server and a process of the service. COMMAND starts
# the service, and connects as libpq's variables say. Call finish_started_rules after the last service.
# shellcheck shell=bash

start_slow_rules() { # SERVICE [RULE...] -- COMMAND...
  local name=$1 named=() rules rule
  shift
  while [ "$1" != -- ]; do named+=("$1") && shift; done
  rules=$(list_rules --slow-server --service "$name" "${named[@]}")
  for rule in $rules; do start_job run_slow_rule "$name" "$rule" "${@:2}"; done
}

# The service gets short timeouts. With FAILOVERS=defaults, only the application's own timeouts are short, and only the rules that
# measure the recovery from each kind of fault run.
start_failover_rules() { # SERVICE [RULE...] -- COMMAND...
  local name=$1 named=() rules half
  shift
  while [ "$1" != -- ]; do named+=("$1") && shift; done
  [ "${FAILOVERS:-}" != defaults ] ||
    named+=({,own_}{silence_before_the_claim,silence_at_the_commit,read_only_sessions_are_replaced,new_password_reaches_all_connections})
  rules=$(list_rules --failover 1 --service "$name" "${named[@]}")
  # More jobs would spend as much time on starting as they save.
  for half in "$(awk 'NR % 2 == 1' <<<"$rules")" "$(awk 'NR % 2 == 0' <<<"$rules")"; do
    [ -z "$half" ] || start_job run_failover_rules "$name" "$half" "${@:2}"
  done
}

finish_started_rules() {
  local job
  # bash forgets a job that has ended once its pid is used again, and returns 127. That job has printed its result.
  for job in "${started_jobs[@]}"; do wait "$job" 2>/dev/null || [ $? = 127 ] || failed=1; done
}
started_jobs=()

list_rules() { tests/conformance/protocol/check.py http://127.0.0.1 '' --list "$@"; } # ARGUMENT-OF-CHECK...

start_job() { # FUNCTION ARGUMENT...: the function gets a $work of its own, and has to call check_and_stop
  local started=$work/started
  (
    work=$(mktemp -d)
    chmod 755 "$work"
    trap finish EXIT
    "$@"
  ) &
  started_jobs+=($!)
  # Starting takes CPU time, so one service starts at a time.
  until [ -e "$started" ] || ! kill -0 $! 2>/dev/null; do sleep 0.1; done
  rm -f "$started"
}

run_slow_rule() { # SERVICE RULE COMMAND...
  local port
  port=$(free_port)
  start_server -c listen_addresses=127.0.0.1 -c port="$port"
  PGPORT=$port
  new_protocol_database test "${INSTALLATION:-extension}"
  sql test "SELECT FROM idempotency_configure('wait_timeout', NULL)"
  start_http_server env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=test "${@:3}"
  check_and_stop "$1" --slow-server --timeout 60 "$2"
}

run_failover_rules() { # SERVICE RULES COMMAND...
  local arguments timeouts=(APPLICATION_TIMEOUT=1 LIBRARY_TIMEOUT=1)
  mapfile -t arguments <<<"$2"
  start_protocol_server test "${INSTALLATION:-extension}"
  if [ "${FAILOVERS:-}" = defaults ]; then
    timeouts=(APPLICATION_TIMEOUT=2)
    arguments+=(--timeout 120)
    sql test "SELECT FROM idempotency_configure('wait_timeout', NULL)"
  fi
  # The services in C++ write a new password into PGPASSFILE.
  start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test PGPASSFILE="$work/passwords" "${timeouts[@]}" "${@:3}"
  check_and_stop "$1" --log "$work/server" --failover "$port" "${arguments[@]}"
}

check_and_stop() { # SERVICE ARGUMENT-OF-CHECK...
  touch "$started"
  tests/conformance/protocol/check.py "$url" dbname=test --service "$@" |
    sed -E "/^#/d; s/^(not )?ok /&${SERVICE:-$1}: /" || { failed=1 && tail -n 40 "$work/server"; }
  kill -KILL -- "-$server"
  wait "$server" 2>/dev/null || true
}
