#!/usr/bin/env bash
# Tests idempotency-verify in front of a service that has each fault. Prints a line per test.
# Its arguments go to pytest.
. "$(dirname "$0")/../../support/lib.sh"
install_python_packages

python3 -B -m pytest --verbose tests/tools/verify "$@" || failed=1
