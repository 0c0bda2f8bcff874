#!/usr/bin/env bash
# Tests of idempotency-doctor: each fault is made in a real database, the doctor must report it, and the commands that it prints must fix it.
# The server is this suite's own, since files of the extension are taken away from it.
. "$(dirname "$0")/../../support/lib.sh"
install_python_packages

PATH=$("$pg_config" --bindir):$PATH # psql starts three times as fast without the wrapper of Debian
doctor=$build/idempotency-doctor
. tests/tools/doctor/faults.sh
# The tests write the history of pg_cron themselves. A real run would add a failure if it met one of their faults.
start_server -c max_prepared_transactions=5 -c fsync=on -c cron.log_run=off
export STOCK_CLUSTER=$cluster PATH=$PWD/tests/support/stock:$PATH # a remedy writes the password file with sudo
# The command line outweighs what a test stores with ALTER SYSTEM.
sed -i 's/"-c" "fsync=o[nf]*"//g' "$cluster/data/postmaster.opts"
tests/support/cluster.sh restart "$cluster"
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)

for part in installation bookkeeping configuration running multixacts hashed_keys; do
  # shellcheck disable=SC1090
  . tests/tools/doctor/$part.sh
done
python3 -B -m pytest --verbose tests/tools/doctor || failed=1
