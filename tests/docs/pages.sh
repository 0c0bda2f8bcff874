#!/usr/bin/env bash
# Checks that links work, and that errors and settings are documented.
. "$(dirname "$0")/../support/lib.sh"

broken_links() {
  local file target
  tests/support/files.sh | grep '\.md$' | xargs tests/support/manual.py links |
    while IFS=: read -r file target; do
      target=${target%%#*}
      case $target in '' | http*) continue ;; esac
      [ -e "$(dirname "$file")/$target" ] || echo "$file: $target"
    done
}
undocumented_sqlstates() {
  local code
  for code in $(grep -oE 'IK[0-9]{3}' client/include/idempotency/core/sqlstate.hpp | sort -u); do
    grep -q "$code" docs/errors.md || echo "$code"
  done
}
undocumented_settings() {
  local setting
  for setting in $(grep -oE '"idempotency\.[a-z_]+"' extension/settings.cpp | tr -d '"' | sort -u); do
    grep -q "\`$setting\`" docs/configuration.md || echo "$setting"
  done
}
examples_that_a_comment_misses() {
  local name file
  grep -E '^idempotency_[a-z_]+\|' tests/regress/expected/comments.out | while IFS='|' read -r name file; do
    grep -qE "(SELECT|FROM|:=) (idempotency\.)?$name\(" "$file" || echo "$file: $name"
  done
}

# People read these pages on npm and PyPI, which have no other files.
links_out_of_packages() { grep -nE '\]\(\.\./' client/*/README.md || [ $? = 1 ]; }

test_that links finds_nothing broken_links
test_that pages_of_packages_stand_alone finds_nothing links_out_of_packages
test_that errors_md_lists_every_sqlstate finds_nothing undocumented_sqlstates
test_that configuration_md_lists_every_setting finds_nothing undocumented_settings
test_that comments_point_to_examples finds_nothing examples_that_a_comment_misses
