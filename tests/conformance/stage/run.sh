#!/usr/bin/env bash
# Runs the conformance program and random handlers against Stage, and the former against AtMostOnce. Prints a line per test.
#
#   run.sh                     all tests, and 150 random handlers
#   run.sh protocol [TEST...]  tests of the conformance program
#   run.sh sealed [TEST...]    the same for a Stage with a secret
#   run.sh once [TEST...]      those for AtMostOnce, on a Pool and with a function that runs a statement
#   run.sh failover [TEST...]  those about failovers, for Stage and for AtMostOnce on a Pool
#   run.sh slow [TEST...]      those about a slow server, for the same two
#   run.sh random [FIRST LAST] the random handlers with these seeds
#   run.sh sanitizers          builds the service with each sanitizer, and runs all tests and 1000 random handlers
#
# With INSTALLATION=portable, the database has the SQL-only installation.
# Among all tests, a Stage with a secret runs only the rules about sealing, unless COMBINATIONS=all.
. "$(dirname "$0")/../../support/lib.sh"
. tests/conformance/side_by_side.sh
install_python_packages
here=tests/conformance/stage
protocol=tests/conformance/protocol
export PYTHONPATH=$protocol PYTHONDONTWRITEBYTECODE=1

case ${1:-both} in
  both | protocol | sealed | once | failover | slow | random | sanitizers) ;;
  *) sed -n '4,11s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2 ;;
esac

service=$build/tests/stage_service
if [[ ${1:-} == failover || ${1:-} == slow ]]; then
  for name in stage at_most_once; do "start_$1_rules" "$name" "${@:2}" -- "$service" ''; done
  finish_started_rules
  exit 0
fi

start_protocol_server stage "${INSTALLATION:-extension}"
psql --no-psqlrc --quiet --dbname stage --file "$here/random_handlers.sql"

with_service() { # PROGRAM CONNINFO COMMAND...
  start_http_server "$1" "$2 user=service dbname=stage"
  "${@:3}" || { failed=1 && tail -n 20 "$work/server"; }
  kill "$server"
  if wait "$server"; then ok "$1 ends without a fault after $3"; else not_ok "$1 has a fault" && tail -n 100 "$work/server"; fi
}
conformance() { "$protocol/check.py" "$url" dbname=stage --service stage --log "$work/server" "$@"; } # [TEST...]
random_handlers() { "$here/random_handlers.py" "$url" 'user=service dbname=stage' "$@"; }             # [FIRST LAST]
proxied="host=127.0.0.1 port=$port"
at_most_once() { "$protocol/check.py" "$url" dbname=stage --service at_most_once --log "$work/server" "$@"; } # [TEST...]

sealed_conformance() { "$protocol/check.py" "$url" dbname=stage --service sealed_stage --log "$work/server" "$@"; } # [TEST...]

with_sealed_stage() { SEALED=1 with_service "$1" "$proxied" sealed_conformance "${@:2}"; } # PROGRAM [TEST...]
# These are the rules that the plain Stage leaves out.
rules_about_sealing() {
  "$protocol/check.py" http://unused '' --list --service sealed_stage |
    grep -vxFf <("$protocol/check.py" http://unused '' --list --service stage)
}

both_ways_of_at_most_once() { # PROGRAM [TEST...]
  with_service "$1" "$proxied" at_most_once "${@:2}"
  RUN_STATEMENT=1 with_service "$1" "$proxied" at_most_once --service run_statement "${@:2}"
}

case ${1:-both} in
  protocol) with_service "$service" "$proxied" conformance "${@:2}" ;;
  sealed) with_sealed_stage "$service" "${@:2}" ;;
  once) both_ways_of_at_most_once "$service" "${@:2}" ;;
  random) with_service "$service" '' random_handlers "${@:2}" ;;
  both)
    with_service "$service" "$proxied" conformance
    chosen=()
    [ "${COMBINATIONS:-}" = all ] || mapfile -t chosen < <(rules_about_sealing)
    with_sealed_stage "$service" "${chosen[@]}"
    both_ways_of_at_most_once "$service"
    with_service "$service" '' random_handlers
    ;;
  sanitizers)
    # The HTTP library is not instrumented, so it is not seen how its stop() and its listener agree on the socket.
    echo 'called_from_lib:libcpp-httplib.so' >"$work/suppressions"
    export TSAN_OPTIONS=suppressions=$work/suppressions
    for sanitizers in address,undefined thread; do
      folder=$build/stage-${sanitizers%,*}
      cmake -S client -B "$folder" -DIDEMPOTENCY_TESTS=ON -DIDEMPOTENCY_SANITIZE=$sanitizers -DCMAKE_BUILD_TYPE=None -DCMAKE_CXX_FLAGS=-g1 \
        -DCMAKE_UNITY_BUILD=ON >/dev/null
      cmake --build "$folder" --target stage_service --parallel "${JOBS:-$(nproc)}" >/dev/null
      with_service "$folder/tests/stage_service" "$proxied" conformance
      with_sealed_stage "$folder/tests/stage_service"
      both_ways_of_at_most_once "$folder/tests/stage_service"
      with_service "$folder/tests/stage_service" '' random_handlers 1 1000
    done
    ;;
esac
