#!/usr/bin/env bash
# Checks all JavaScript and TypeScript with ESLint and Prettier, and the Node package with tsc.
#
#   javascript.sh           checks
#   javascript.sh format    formats the files that it checks with Prettier
. "$(dirname "$0")/lib.sh"

modules=$(tests/support/node_modules.sh "$build")
tools=$modules/.bin
declare -A configuration=([eslint]=tests/static/eslint.config.mjs [prettier]=tests/static/prettier.json)

# Runs a tool on the JavaScript and TypeScript that files_like or new_files_like chooses.
on_sources() { # CHOOSER TOOL ARGUMENT...
  local files
  mapfile -t files < <("$1" '\.[cm]?[jt]s$')
  env --chdir="$tree" "$tools/$2" --config "${configuration[$2]}" "${@:3}" "${files[@]}"
}

if [ "${1:-}" = format ]; then
  tree=. on_sources new_files_like prettier --write --log-level warn
  exit
fi

# The checks run in a copy. There they find their modules.
tree=$work/tree
mkdir "$tree"
tar --create --files-from="$work/files" | tar --extract --directory="$tree"
ln -s "$modules" "$tree/tests/node_modules"

lint() { on_sources files_like eslint --max-warnings 0; }
check_format() { on_sources new_files_like prettier --list-different; }
check_types() { env --chdir="$tree" "$tools/tsc" --project client/node; }

test_that 'the linter finds nothing' finds_nothing lint
test_that 'the files are formatted' finds_nothing check_format
test_that 'the types are right' finds_nothing check_types
