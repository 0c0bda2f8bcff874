#!/usr/bin/env bash
# The extension, the client library, the tools and the orders server under the address and undefined behaviour sanitizers, with leaks;
# then pool and stage under the thread sanitizer. Prints a line per suite.
# Usage: tests/faults/sanitize.sh [server|client|threads ...]
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

parts=${*:-server client threads}
jobs=${JOBS:-$(nproc)}
cluster=$work/c
source=$work/source
want() { [[ " $parts " == *" $1 "* ]]; }

# A build of its own; what is not needed is not built. It compiles faster without optimization.
compile() { # FOLDER SANITIZERS TARGET...
  cmake -S client -B "$1" -DIDEMPOTENCY_TESTS=ON -DCMAKE_UNITY_BUILD=ON -DIDEMPOTENCY_SANITIZE="$2" -DCMAKE_BUILD_TYPE=None -DCMAKE_CXX_FLAGS=-g1 >"$work/log" 2>&1 &&
    cmake --build "$1" --parallel "$jobs" --target "${@:3}" >"$work/log" 2>&1 || { cat "$work/log"; exit 1; }
}

# The extension is built in a copy of the sources, and the server's program loads the sanitizer's library before everything.
start_sanitized_server() {
  mkdir -p "$work/reports" "$source"
  tar -c --exclude='*.o' --exclude='*.so' --exclude='*.d' extension client/core client/include sql migrations tests/regress tests/isolation tests/vectors tests/support |
    tar -x -C "$source"
  # With its own copy of libstdc++, the extension could get an operator new that the sanitizer has not replaced.
  make -s -j "$jobs" -C "$source/extension" CXX_LIBRARY=-lstdc++ INSTRUMENT='-O1 -g1 -fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer'
  conninfo=$("$source/tests/support/cluster.sh" start "$cluster" -c wal_level=logical)
  export PGHOST=$cluster PGPORT=5432 PGUSER=postgres
  chmod 777 "$work/reports"
  # Its first allocation must not come from inside a library's bindtextdomain, which holds a lock that starting up takes too.
  gcc -shared -fPIC -Wl,-z,initfirst -x c - -o "$work/first.so" <<<'void *malloc(unsigned long); void *early;
    __attribute__((constructor)) static void first(void) { early = malloc(1); }'
  # A fault ends the backend with signal 6, which ends the suite. Leaks are told when a backend ends, and judged below.
  ASAN_OPTIONS=abort_on_error=1:exitcode=0:detect_leaks=1:log_path=$work/reports/asan \
    UBSAN_OPTIONS=abort_on_error=1:print_stacktrace=1:log_path=$work/reports/ubsan \
    LD_PRELOAD="$(g++ -print-file-name=libasan.so) $work/first.so $(realpath "$(g++ -print-file-name=libstdc++.so.6)")" \
    tests/support/cluster.sh restart "$cluster"
}
installcheck() {
  make -s -C "$source/extension" installcheck ||
    { cat "$source/extension"/*/regression.diffs "$source/extension/regression.diffs"; return 1; }
}
# Reports of errors, and of leaks whose first frame outside the C++ library is ours: the server's own are its custom.
no_report() {
  local report
  for report in "$work"/reports/*; do
    [ -e "$report" ] || continue
    awk '
      /ERROR: AddressSanitizer|CHECK failed|runtime error:|LeakSanitizer has encountered/ { print; bad = 1 }
      /leak of/ { leak = $0; trace = ""; judged = 0; next }
      leak && /^ *#/ {
        trace = trace "\n" $0
        if (!judged && !/libsanitizer|lib(asan|lsan|stdc\+\+)\.so|\/include\/c\+\+\/|operator new/) { judged = 1; ours = /pg_idempotency\.so|\/extension\/|\/client\/core\// }
        next
      }
      leak { if (ours) { print leak trace; bad = 1 } leak = "" ; ours = 0 }
      END { exit bad }' "$report" || { [ -n "${shown:-}" ] || cat "$report"; shown=yes; }
  done
  [ -z "${shown:-}" ]
}

if want server || want client; then start_sanitized_server; else start_server; fi
export IDEMPOTENCY_TEST_CONNINFO=$conninfo
if want server; then
  stop_autovacuum
  test_that 'regress and isolation, server' installcheck
  test_that 'generated JSON, server' python3 tests/regress/random_json.py 10000
  test_that 'shortcut, server' env CLUSTER="$cluster" python3 -B -m pytest tests/shortcut/{gate,random,race}_test.py
fi
if want client; then
  compile "$build/asan" address,undefined unit_tests idempotency-fingerprint idempotency-openapi orders_server integration_tests \
    boost_tests conformance_tests idempotency-verify
  export UBSAN_OPTIONS=print_stacktrace=1
  test_that 'unit, client' "$build/asan/tests/unit_tests"
  test_that 'integration, client' "$build/asan/tests/integration_tests"
  test_that 'boost, client' "$build/asan/tests/boost_tests"
  test_that 'conformance, orders server' env BUILD="$build/asan" tests/conformance/run.sh cpp
  test_that 'conformance, adapters' env BUILD="$build/asan" tests/conformance/run.sh adapters
  test_that 'openapi' env BUILD="$build/asan" tests/tools/openapi/run.sh
  test_that 'verify' env BUILD="$build/asan" tests/tools/verify/run.sh
  test_that 'mutated descriptions' tests/faults/fuzz/openapi.py "$build/asan/idempotency-openapi" 60
fi
if want threads; then
  compile "$build/tsan" thread orders_server integration_tests conformance_tests idempotency-verify
  # The HTTP library is not instrumented, so it is not seen that its local constants are made before they are read. What it calls of
  # ours is judged all the same.
  echo 'called_from_lib:libcpp-httplib.so' >"$work/suppressions"
  export TSAN_OPTIONS=suppressions=$work/suppressions
  test_that 'pool, stage and concurrency, threads' "$build/tsan/tests/integration_tests" --gtest_filter='Pool*:OwnSource*:SilentHost*:FailedLogin*:ConnectionLi*:ReadOnlySession*:WaitingCaller*:InProgress*:Steps.Of*:AtMostOnce*:Batches.*'
  test_that 'conformance, threads' env BUILD="$build/tsan" tests/conformance/run.sh cpp
  test_that 'adapters, threads' env BUILD="$build/tsan" tests/conformance/run.sh adapters
  test_that 'verify, threads' env BUILD="$build/tsan" tests/tools/verify/run.sh
fi
if want server || want client; then
  test_that 'no crash in the server log' tests/support/cluster.sh stop "$cluster"
  test_that 'no error and no leak, server' no_report
fi
