#!/usr/bin/env bash
# Checks all JavaScript and TypeScript with ESLint and Prettier, and the Node package with tsc.
# Each check also has to find planted faults.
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

# The checks run in a copy. There they find their modules, and there the faults are planted.
tree=$work/tree
mkdir "$tree"
tar --create --files-from="$work/files" | tar --extract --directory="$tree"
ln -s "$modules" "$tree/tests/node_modules"

lint() { on_sources files_like eslint --max-warnings 0 --cache --cache-location "$work/eslint.cache"; }
check_format() { on_sources new_files_like prettier --list-different --cache --cache-location "$work/prettier.cache"; }
check_types() { env --chdir="$tree" "$tools/tsc" --project client/node; }

test_that 'the linter finds nothing' finds_nothing lint
test_that 'the files are formatted' finds_nothing check_format

# All faults are planted at once, because each run of a tool takes seconds.
plant() { # FILE LINE
  mkdir -p "$(dirname "$tree/$1")"
  echo "$2" >>"$tree/$1"
  echo "$1($(wc -l <"$tree/$1")," >>"$work/planted_lines" # as tsc names that line
}
plant client/node/src/planted.js 'unknownInPackage(); Math.abs("1");'
plant client/node/src/planted/deeper.js 'new Map([[1, "a"]]).get(1).trim();'
plant client/node/src/untyped.js 'module.exports = (untyped) => untyped;'
plant client/node/src/unchecked.js '// @ts-nocheck'
plant client/node/src/transaction/transaction.js 'unknownInOlderFile(); Math.abs("1");'
plant client/node/src/index.d.ts 'export function planted(): UnknownType;'
plant client/node/test/planted.test.mjs 'unknownInTest( );'
plant tests/conformance/apps/nest/planted.ts 'const unusedInTypeScript: number = 1;'
plant docs/site/planted.js 'unknownInSite();'
plant docs/site/wide.js "// $(seq -s ' ' 40)"
"$tree/tests/support/files.sh" >"$work/files"

fails() { ! finds_nothing "$@"; }
was_found() { grep "$1" "$work/findings"; } # PATTERN
found_only_planted() { ! grep --invert-match --fixed-strings --file="$work/planted_lines" "$work/findings"; }

test_that 'the linter fails on planted faults' fails lint
test_that 'the linter checks a new file of the package' was_found unknownInPackage
test_that 'the linter checks an older file' was_found unknownInOlderFile
test_that 'the linter checks a new test' was_found unknownInTest
test_that 'the linter checks TypeScript' was_found unusedInTypeScript
test_that 'the linter checks the site' was_found unknownInSite
test_that 'the linter finds a comment of more than 100 columns' was_found max-len
test_that 'no file can turn the type checker off' was_found '@ts-nocheck'

# tsc runs only once, because its cache would not help: a change of index.d.ts makes it check all again.
test_that 'the type checker fails on planted faults' fails check_types
test_that 'the types are right' found_only_planted
test_that 'the type checker checks a new file' was_found '^client/node/src/planted.js.*TS2345'
test_that 'the type checker is strict in a new folder' was_found '^client/node/src/planted/.*TS2532'
test_that 'the type checker checks an older file' was_found '^client/node/src/transaction/transaction.js.*TS2345'
test_that 'the type checker wants a type for each parameter' was_found '^client/node/src/untyped.js.*TS7006'
test_that 'the type checker checks the declarations' was_found '^client/node/src/index.d.ts.*UnknownType'

test_that 'the formatter fails on planted faults' fails check_format
test_that 'the formatter checks a new file' was_found '^client/node/src/planted.js'
test_that 'the formatter checks a new test' was_found '^client/node/test/planted.test.mjs'

# From here on, the only file is one without faults.
echo client/node/src/base/log.js >"$work/files"
plant tests/static/eslint.config.mjs 'broken ['
test_that 'a linter with a broken configuration has failed' ends_with 2 SyntaxError lint
tools=$work/tools
test_that 'a missing linter has failed' fails lint
test_that 'a missing type checker has failed' fails check_types
test_that 'a missing formatter has failed' fails check_format
mkdir "$tools" && ln -s /bin/false "$tools/tsc"
test_that 'a type checker that fails in silence has failed' fails check_types
