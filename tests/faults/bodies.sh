#!/usr/bin/env bash
# Sends the costliest bodies that the packages accept, each to a new process, and prints its peak memory and its
# processor time. With a max_body_values of 300,000, three times the default, no process may reach 400 MB.
#
#   bodies.sh SERVICE,... [SHAPE...]    bodies.py has the shapes. MAX_BODY_VALUES=100000 measures the default.
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/apps/services.sh
install_python_packages
export PYTHONDONTWRITEBYTECODE=1 MAX_BODY_VALUES=${MAX_BODY_VALUES:-300000}
bodies() { PYTHONPATH=tests/conformance/protocol python3 tests/faults/bodies.py "$@"; }

shapes=("${@:2}")
[ $# != 1 ] || mapfile -t shapes < <(bodies)
start_protocol_server test extension
for name in ${1//,/ }; do
  choose_service "$name"
  for shape in "${shapes[@]}"; do
    start_http_server env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test \
      GUNICORN_CMD_ARGS=--timeout=0 prlimit --data=$((4 << 30)) --cpu=300 "${service[@]}"
    bodies "$name" "$shape" "$url" "$server" || failed=1
    stop_service "$server" 2>/dev/null
  done
done
