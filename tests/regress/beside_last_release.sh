#!/usr/bin/env bash
# Compares the responses and rows of both installations with those of the last release, which comes
# from git and is compiled. Usage: beside_last_release.sh [RESPONSES [SEED]]
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
last=$(tests/support/release.sh versions | grep -vxF "$version" | tail -n 1)
old=$work/old
tests/support/release.sh unpack "$last" "$old" extension client sql migrations tests/support
make -s -j "$(nproc)" -C "$old/extension" INSTRUMENT=-O0 PG_CONFIG="$pg_config"
old_server=$("$old/tests/support/cluster.sh" start "$work/o")
start_server

for installation in extension portable; do
  before="$old_server dbname=$installation" after="$conninfo dbname=$installation"
  sql "$old_server" "CREATE DATABASE $installation"
  sql "$conninfo" "CREATE DATABASE $installation"
  "$old/migrations/migrate" "${installation/extension/up}" "$before" >/dev/null
  migrations/migrate "${installation/extension/up}" "$after" >/dev/null
  # The comparison subtracts from expires_at, which is infinite for an open case without this limit.
  for database in "$before" "$after"; do
    sql "$database" "SELECT idempotency_configure('unknown_outcome_ttl', '1d')" >/dev/null
  done
  test_that "${installation}_stores_and_sends_responses_as_the_last_release_does" \
    python3 tests/regress/random_responses.py "$before" "$after" "$@"
done
