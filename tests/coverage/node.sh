#!/usr/bin/env bash
# Measures with c8 which lines of the Node package its own tests reach. Prints a table, and fails
# under 90 percent.
. "$(dirname "$0")/../../client/node/test/prepare.sh"

export COMBINATIONS=all
minimum=90

npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$work/c8" c8@12.0.0
install_tests
compile_tests
start_databases

NODE_V8_COVERAGE=$work/counts node --test --test-reporter=tap "$tests"/*.test.mjs || failed=1

# With --all, a file that no test loads counts too.
env --chdir="$package" "$work/c8/node_modules/.bin/c8" report --all --include '**/*.js' \
  --temp-directory "$work/counts" --reports-dir "$work/report" \
  --reporter text --reporter json-summary
percent=$(node --print "require('$work/report/coverage-summary.json').total.lines.pct")
if node --eval "process.exit(Number('$percent') >= $minimum ? 0 : 1)"; then
  ok "node: $percent percent of the lines"
else
  not_ok "node: $percent percent of the lines, less than $minimum"
fi
