#!/usr/bin/env bash
# Moves a database with keys in each way that PostgreSQL has, between servers of its own.
. "$(dirname "$0")/../../support/lib.sh"

for way in dump logical standby; do "tests/operations/transfer/$way.sh" || failed=1; done
