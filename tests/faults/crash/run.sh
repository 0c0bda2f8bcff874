#!/usr/bin/env bash
# One effect per request: keyed requests while backends, servers and connections are killed. Prints counts, then a line per claim.
# CRASH_SECONDS=N (30) is how long, SEED=N chooses the faults and their order.
. "$(dirname "$0")/../../support/lib.sh"

cmake --build "$build" --target crash_tests --parallel "$(nproc)" >"$work/log" || { cat "$work/log" && exit 1; }
start_server
migrations/migrate up dbname=postgres >/dev/null
psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --file client/examples/orders/schema.sql
bindir=$(cat "$cluster/bindir")
# From here on the suite starts and kills the server itself, so it runs as the server's user, who may not be able to enter the checkout.
tests/support/cluster.sh as "$cluster" "$bindir/pg_ctl" --pgdata="$cluster/data" --mode=fast --wait stop >/dev/null
mkdir "$cluster/tests"
cp "$build/tests/crash_tests" "$cluster/tests"
cp "$build/orders_server" "$cluster"
tests/support/cluster.sh as "$cluster" env TMPDIR="$cluster" ORDERS_SERVER="$cluster/orders_server" \
  "$cluster/tests/crash_tests" "$bindir" "$cluster" 2>"$work/log" || failed=1
# The orders server's own words, but for those about a database that is away.
[ "$failed" = 0 ] || grep -E '^[a-z_.]+: ' "$work/log" | grep -vE ': (08001|08006|57P0[0-9]): ' | tail -n 20 || true
