#!/usr/bin/env bash
# Runs the programs in the manuals of 1.0 and 1.2 with the current code. run.sh has those that 1.3 added. Prints a line per program.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

for folder in "$PWD"/tests/released/1.{0,2}; do
  for program in tests/docs/examples.sh tests/docs/recipes.py; do
    "$program" "$folder" 2>&1 | sed -E "s/^(not )?ok /&${folder##*/}: /" || failed=1
  done
done
