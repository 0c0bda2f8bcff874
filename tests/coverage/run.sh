#!/usr/bin/env bash
# Which lines of core, library, tools and extension the tests reach: everything is built with --coverage, in a folder of its own, and the suites
# run against it. Prints a table, then a line per part; a part under 90 percent has failed.
. "$(dirname "$0")/../support/lib.sh"

install_python_packages
minimum=90
build=$build/coverage
export BUILD=$build
jobs=${JOBS:-$(nproc)}

flags='--coverage -fprofile-update=atomic'
mkdir -p "$build"
find "$build" -name '*.gcda' -delete
{ cmake -S client -B "$build" -DIDEMPOTENCY_TESTS=ON -DCMAKE_UNITY_BUILD=ON -DCMAKE_BUILD_TYPE=None -DCMAKE_CXX_FLAGS="-O0 $flags" -DCMAKE_C_FLAGS="-O0 $flags" &&
  cmake --build "$build" --parallel "$jobs" --target unit_tests idempotency-doctor idempotency-fingerprint idempotency-openapi \
    idempotency-verify orders_server integration_tests boost_tests; } >"$work/log" 2>&1 || { tail -n 100 "$work/log"; exit 1; }

# The extension is built in a copy of the sources. Its counts are written by the server's user, so to a folder that is open to him.
copy=$(realpath "$build")/server
mkdir -p "$copy" "$work/counts"
tar -c --exclude='*.o' --exclude='*.so' --exclude='*.d' --exclude='*.gc*' extension client/core client/include sql migrations tests/regress tests/isolation tests/vectors tests/support |
  tar -x -C "$copy"
make -s -j "$jobs" -C "$copy/extension" INSTRUMENT="$flags"
chmod 777 "$work/counts"
cluster=$work/c
export GCOV_PREFIX=$work/counts
conninfo=$("$copy/tests/support/cluster.sh" start "$cluster")
unset GCOV_PREFIX
export PGHOST=$cluster PGPORT=5432 PGUSER=postgres

test_that 'unit' "$build/tests/unit_tests"
stop_autovacuum
test_that 'regress and isolation' make -s -C "$copy/extension" installcheck
IDEMPOTENCY_TEST_CONNINFO=$conninfo test_that 'integration' "$build/tests/integration_tests"
IDEMPOTENCY_TEST_CONNINFO=$conninfo test_that 'boost' "$build/tests/boost_tests"
test_that 'fingerprint' tests/tools/fingerprint.sh
test_that 'openapi' tests/tools/openapi/run.sh
test_that 'doctor' tests/tools/doctor/run.sh
test_that 'verify' tests/tools/verify/run.sh
# A backend writes its counts when its session ends.
tests/support/cluster.sh restart "$cluster"
cp -r "$work/counts$copy/." "$copy/"

gcovr --root . --filter 'client/(core|src|include|tools)/' --json "$work/client.json" "$build/CMakeFiles" >/dev/null
(cd "$copy" && gcovr --root . --filter 'extension/' --json "$work/extension.json" extension >/dev/null)
# A line of a template counts once, and not once for each instantiation.
report() { gcovr --root . --merge-lines --add-tracefile "$@"; } # TRACEFILE [OPTION...]
report "$work/client.json"
(cd "$copy" && report "$work/extension.json")
part() { # NAME TRACEFILE ROOT FILTER
  local percent
  percent=$(cd "$3" && report "$2" --filter "$4" --json-summary | python3 -c 'import json, sys; print(json.load(sys.stdin)["line_percent"])')
  if python3 -c "import sys; sys.exit($percent < $minimum)"; then ok "$1: $percent percent of the lines"; else not_ok "$1: $percent percent of the lines, less than $minimum"; fi
}
part core "$work/client.json" . client/core/
part library "$work/client.json" . 'client/(src|include)/(?!idempotency/adapters/)'
part tools "$work/client.json" . client/tools/
part extension "$work/extension.json" "$copy" extension/
