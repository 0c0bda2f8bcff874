#!/usr/bin/env bash
# The N-th allocation or SPI call of the extension fails, for N from 1 until nothing fails any more.
# GTEST_FILTER chooses tests.
. "$(dirname "$0")/../../support/lib.sh"

cmake --build "$build" --target extension_anomalies --parallel "$(nproc)" >"$work/log" || { cat "$work/log" && exit 1; }
g++ -std=c++23 -O1 -shared -fPIC -Wall -Wextra -Iextension -isystem "$("$pg_config" --includedir-server)" \
  tests/faults/anomalies/server_faults.cpp -o "$work/faults.so"
# The extension in a copy of the sources: each function that may fail is called through its wrapper.
wrapped=$(nm --dynamic --defined-only "$work/faults.so" | sed -n 's/.* __wrap_/-Wl,--wrap=/p' | tr '\n' ' ')
tar -c --exclude='*.so' extension client/core client/include sql tests/support | tar -x -C "$work"
# faults.so can replace operator new only if libstdc++ is shared.
make -s -C "$work/extension" PG_CONFIG="$pg_config" INSTRUMENT="$wrapped" CXX_LIBRARY=-lstdc++
cluster=$work/c
# While autovacuum locks a partition, the cleanup leaves it to its next run. The tests expect each run to be complete.
IDEMPOTENCY_TEST_CONNINFO=$("$work/tests/support/cluster.sh" start "$cluster" -c autovacuum=off)
export IDEMPOTENCY_TEST_CONNINFO
test_that 'the extension calls the wrappers' grep __wrap_ <(nm --dynamic "$work/extension/pg_idempotency.so")
LD_PRELOAD="$work/faults.so" tests/support/cluster.sh restart "$cluster"
migrations/migrate up "$IDEMPOTENCY_TEST_CONNINFO" >/dev/null
"$build/tests/extension_anomalies" || failed=1
echo '# without the shortcut'
module=$(tests/support/module.sh tests/support/audit_hook.cpp "$work")
sql "$IDEMPOTENCY_TEST_CONNINFO" "ALTER ROLE postgres SET session_preload_libraries = '$module'"
GTEST_FILTER=${GTEST_FILTER:--*cleanup*:*partitions*} "$build/tests/extension_anomalies" || failed=1
# Locks, snapshots, plans or portals that were left behind make a warning; a session that did not survive a message of a higher level. Clients that
# lose their connection are part of the test, and a test's database is dropped with the sessions that are still about to end.
test_nothing 'no warning in the server log' "$(grep -oE '(WARNING|PANIC|FATAL): .*' "$cluster/log" | grep -vE 'connection to client lost|due to administrator command' | sort | uniq -c)"
