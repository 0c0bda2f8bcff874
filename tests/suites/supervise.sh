#!/usr/bin/env bash
# Runs the command of one suite for CTest, apart from the user's own server. The suite fails if the command fails, hangs,
# reports a failed or skipped test, reports no test at all, or leaves a process running.
#
#   supervise.sh SECONDS COMMAND...
set -euo pipefail
[ $# -ge 2 ] || { sed -n 's/^#   /usage: /p' "$0" >&2 && exit 2; }

# The user's variables for libpq, and PGCLUSTER, describe another server. PG_CONFIG stays.
for variable in "${!PG@}"; do [[ $variable == PG_* ]] || unset "$variable"; done
export PSQLRC=/dev/null
IDEMPOTENCY_SECRET=$(cat tests/support/secrets.txt)
export IDEMPOTENCY_SECRET
# Debian's psql is a Perl script that takes five times as long to start as the program behind it, and the suites start thousands.
PATH=$("${PG_CONFIG:-pg_config}" --bindir):$PATH
# The Makefile has made this environment if a chosen suite needs it.
build=${BUILD:-build}
[[ $build == /* ]] || build=$(pwd -P)/$build
PATH=${VENV:-$build/venv}/bin:$PATH
# Maven ends before the optimizing compiler of the JVM pays off.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}"

# Everything that the suite starts has TEST_SUITE in its environment, also a server that went into the background.
its_processes() {
  if [[ $OSTYPE == linux* ]]; then
    grep --null-data --files-with-matches --no-messages --line-regexp "TEST_SUITE=$$" /proc/[0-9]*/environ | cut -d / -f 3 || true
  else
    ps axeww -o pid= -o command= | grep -E " [T]EST_SUITE=$$( |\$)" | awk '{ print $1 }' || true
  fi
}
processes_end_soon() {
  for _ in $(seq 100); do
    [ -n "$(its_processes)" ] || return 0
    sleep 0.1
  done
  return 1
}
stop_processes() {
  local signal
  for signal in TERM QUIT KILL; do # QUIT ends a PostgreSQL server that still has clients
    # shellcheck disable=SC2046
    kill -"$signal" $(its_processes) 2>/dev/null || true
    ! processes_end_soon || return 0
  done
}
fail() { echo "not ok the suite $*" && exit 1; }

log=$(mktemp)
trap 'stop_processes; rm -f "$log"' EXIT
# Not the property TIMEOUT, because CTest would kill the suite before it can stop its servers. The suite runs in the
# background, so that an interrupt reaches the trap at once.
status=0
TEST_SUITE=$$ timeout --kill-after=10 "$@" >"$log" 2>&1 </dev/null &
wait $! || status=$?

# The results of all kinds of tests: ours, GoogleTest's, those of pg_regress in PostgreSQL 15, and pytest's.
passed='^ok |^\[       OK \]|^test .* \.\.\. ok |^[^ ]+\.py::.* PASSED'
not_passed='^not ok |^\[  (FAILED |SKIPPED) \]|^test .* \.\.\. FAILED |^[^ ]+\.py::.* (FAILED|ERROR|SKIPPED)'
grep -aE -A 3 "$not_passed" "$log" || true # first, because CI services cut long logs short
cat "$log"

case $status in
  0) ;;
  124) fail "reached its time limit of $1 s" ;;
  *) fail "ended with exit status $status" ;;
esac
! grep -aE "$not_passed" "$log" || fail 'has these failed or skipped tests'
grep -aqE "$passed" "$log" || fail 'ran no test'
processes_end_soon || fail "left processes running: $(ps -o pid= -o args= -p "$(its_processes | paste -s -d , -)")"
