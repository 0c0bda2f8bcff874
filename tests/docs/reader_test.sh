#!/usr/bin/env bash
# The reader of reader.sh notices each kind of mistake in a page, and says "ok" only of what it has run.
. "$(dirname "$0")/../support/lib.sh"
. tests/docs/reader.sh

read_lines() { # LINE...: prints the reader's results
  printf '%s\n' "$@" >"$work/page.md"
  rm -rf "$work/page"
  tests/support/manual.py split "$work/page.md" "$work/page"
  paste_page page "$work/page"/*
}
mistake() { # NAME PATTERN LINE...
  if ! read_lines "${@:3}" >"$work/results" && grep -qe "$2" "$work/results"; then
    ok "$1 is seen"
  else
    not_ok "$1 is seen" && sed 's/^/  /' "$work/results"
  fi
}
reports() { # NAME RESULTS LINE...
  read_lines "${@:3}" >"$work/results" || true
  test_that "$1" diff <(printf '%b\n' "$2") "$work/results"
}

start_afresh
create_database
earlier_commands setup-extension
mistake 'a statement that needs a role which the page does not name' 42501 '```sql' 'CREATE ROLE other;' '```'
mistake 'a function without its schema' 42883 '`SELECT idempotency_version()`'
mistake 'a wrong statement in a sentence' 22023 "As a superuser, \`$search_path\` and \`SELECT idempotency_configure('key_ttl', 'soon')\`"
mistake 'a missing table in an indented block' 42P01 '  ```sql' '  TABLE refunds;' '  ```'
mistake 'a wrong result' '^> 1' '```sql' 'SELECT 1; -- returns 2' '```'
mistake 'a wrong output' '^> one' '```sh' 'echo one' '```' '' '```text' 'two' '```'
mistake 'a wrong console' '^> one' '```console' '$ echo \' '  one' 'two' '```'
mistake 'a command that fails' 'this fails: false' '```sh' 'false' 'true' '```'
mistake 'a wrong suite' 'there is no suite' '`make check-nonsense`'
mistake 'an unknown column in a sentence' 42703 '`SELECT price FROM orders`'
mistake 'a wrong goal behind sudo' 'No rule to make target' '```sh' 'sudo make nonsense' '```'

for command in 'make build' 'docker build .' 'brew install cmake' 'micromamba env list' 'sudo apt-get install -y make'; do
  reports "$command is no success" "# not run: $command" '```sh' "$command" '```'
done
reports 'a success names a command that has run' 'ok page, line 1: true\n# not run: make build' '```sh' 'make build' 'true' '```'
