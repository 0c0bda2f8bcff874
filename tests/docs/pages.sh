#!/usr/bin/env bash
# Checks that errors and settings are documented.
. "$(dirname "$0")/../support/lib.sh"

undocumented_sqlstates() {
  local code
  for code in $(grep -oE 'IK[0-9]{3}' client/include/idempotency/core/sqlstate.hpp | sort -u); do
    grep -q "$code" docs/errors.md || echo "$code"
  done
}
undocumented_settings() {
  local setting
  for setting in $(grep -oE '"idempotency\.[a-z_]+"' extension/settings.cpp | tr -d '"' | sort -u); do
    grep -q "\`$setting\`" docs/sql.md || echo "$setting"
  done
}
examples_that_a_comment_misses() {
  local name file
  grep -E '^idempotency_[a-z_]+\|' tests/regress/expected/comments.out | while IFS='|' read -r name file; do
    grep -qE "(SELECT|FROM|:=) (idempotency\.)?$name\(" "$file" || echo "$file: $name"
  done
}

test_that errors_md_lists_every_sqlstate finds_nothing undocumented_sqlstates
test_that sql_md_lists_every_setting finds_nothing undocumented_settings
test_that comments_point_to_examples finds_nothing examples_that_a_comment_misses
