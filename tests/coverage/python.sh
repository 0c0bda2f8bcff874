#!/usr/bin/env bash
# Which lines of the Python package its tests reach. Prints a table, then one line. Less than 90 percent is a failure.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

minimum=90
export COVERAGE_FILE=$work/coverage COMBINATIONS=all
coverage() { env --chdir=client/python python3 -m coverage "$@"; }

# SQLAlchemy waits for asyncpg in greenlets.
coverage run --source pg_idempotency --concurrency thread,greenlet -m pytest --verbose || failed=1
coverage report --show-missing --precision 1 | tee "$work/table"
percent=$(awk '$1 == "TOTAL" { print $4 + 0 }' "$work/table")
if [ "${percent%.*}" -ge "$minimum" ]; then ok "package: $percent percent of the lines"; else not_ok "package: $percent percent of the lines, less than $minimum"; fi
