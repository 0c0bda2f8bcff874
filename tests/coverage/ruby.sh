#!/usr/bin/env bash
# Which lines of the gem its tests reach. Prints a table, then one line. Less than 90 percent is a failure.
. "$(dirname "$0")/../support/lib.sh"

tests/support/packages.sh ruby-simplecov
export COMBINATIONS=all
minimum=90

COVERAGE_FOLDER=$work/coverage ruby -r ./client/ruby/test/support/coverage client/ruby/test/all.rb || failed=1
cat "$work/coverage/table"
percent=$(awk '$1 == "total" { print $NF }' "$work/coverage/table")
if [ "${percent%.*}" -ge "$minimum" ]; then ok "gem: $percent percent of the lines"; else not_ok "gem: $percent percent of the lines, less than $minimum"; fi
