#!/usr/bin/env bash
# Everything on Citus.
# It starts a coordinator and two workers on loopback, if Citus is installed for PG_CONFIG. With CITUS="host=... dbname=...", it runs
# ../citus.sh on a cluster of yours.
here=$(dirname "$(realpath "$0")")
[ -z "${CITUS:-}" ] || exec "$here/../citus.sh"
. "$here/../../support/lib.sh"
. "$here/cluster.sh"
install_python_packages
if ! has_citus; then
  trap - EXIT && rm -rf "$work"
  echo 'usage: make check-citus PG_CONFIG=..., of a server with Citus, or make check-citus CITUS="host=... dbname=... user=..."' >&2
  exit 2
fi

start_citus
export BUILD=$build CITUS_PORTS="${ports[coordinator]} ${ports[worker1]} ${ports[worker2]}"
hand_over_to_pytest
. "$here/installation.sh"
. "$here/server.sh"
python3 -m pytest --verbose tests/operations/citus || failed=1
new_citus_database existing
CITUS=$(on coordinator existing) "$here/../citus.sh" || failed=1

# Each of these has a cluster of its own.
for node in coordinator worker1 worker2; do
  test_that "no crash in the log of $node" tests/support/cluster.sh stop "$work/$node"
done
for script in libraries conformance round_trips history; do "$here/$script.sh" || failed=1; done
