#!/usr/bin/env bash
# Runs the set-up's tests in shell, each on a server of its own. The other tests here are in pytest.
. "$(dirname "$0")/../../support/lib.sh"

for part in installation migrations schema_owner schedule_cleanup; do
  "tests/operations/setup/$part.sh" || failed=1
done
