#!/usr/bin/env bash
# Checks that links work, that errors and settings are documented, and that the site has each page. See also tests/docs/site.py.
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
pages_without_a_place() {
  local page
  while IFS= read -r page; do
    grep -qxE "${page%.md}|.* <${page%.md}>" docs/site/navigation.md || echo "$page: not in docs/site/navigation.md"
  done < <(find docs client/docs -name '*.md' -not -path 'docs/site/*')
}

# People read these pages on npm and PyPI, which have no other files.
links_out_of_packages() { grep -nE '\]\(\.\./' client/*/README.md || [ $? = 1 ]; }

# Each check runs here, and in a copy with a fault.
mkdir "$work/copy"
tests/support/files.sh | tar --create --files-from=- | tar --extract --directory="$work/copy"
finds_in_copy() { # CHECK COMMAND: the command puts the word planted, or IK999, where it does not belong
  (cd "$work/copy" && eval "$2" && "$1" >"$work/found" && grep -E 'planted|IK999' "$work/found")
}
holds() { # NAME CHECK COMMAND
  test_that "$1" finds_nothing "$2"
  test_that "$1 finds a fault" finds_in_copy "$2" "$3"
}
holds links broken_links 'echo "[a](planted.md)" >>docs/sql.md'
holds pages_of_packages_stand_alone links_out_of_packages 'echo "[a](../planted.md)" >>client/node/README.md'
holds errors_md_lists_every_sqlstate undocumented_sqlstates 'echo IK999 >>client/include/idempotency/core/sqlstate.hpp'
holds configuration_md_lists_every_setting undocumented_settings 'echo \"idempotency.planted\" >>extension/settings.cpp'
holds comments_point_to_examples examples_that_a_comment_misses 'echo "idempotency_planted|README.md" >>tests/regress/expected/comments.out'
holds every_page_has_its_place pages_without_a_place 'touch docs/planted.md'
