#!/usr/bin/env bash
# Tests idempotency-verify in front of a service that has each fault. Prints a line per test.
# Called by tests/run.sh. Its arguments go to pytest.
. "$(dirname "$0")/../../support/lib.sh"

start_server
new_database extension migrations
new_database portable
migrations/migrate portable dbname=portable --schema idempotency >/dev/null
sql postgres 'CREATE ROLE service LOGIN IN ROLE idempotency_app'

VERIFY=$build/idempotency-verify PYTHONPATH=client/python:tests/support PYTHONDONTWRITEBYTECODE=1 \
  /usr/bin/python3 -m pytest --verbose -p no:cacheprovider tests/tools/verify "$@" || failed=1
