#!/usr/bin/env bash
# Checks all files in Python with flake8 and black, and the package and the programs that judge it with mypy. Prints a line per check.
# Their options are in flake8.ini, lib.sh and mypy.ini. Each check also has to find planted faults.
. "$(dirname "$0")/lib.sh"

package='^client/python/pg_idempotency/.*\.py$'
# The applications in tests/conformance/apps and the tests of the package are not typed, because their frameworks are not.
typed="$package"'|^tests/(histories|conformance/protocol)/.*\.py$|^tests/(bench|conformance|docs)/[^/]*\.py$'
typed+='|^client/examples/languages/.*\.py$|^tests/docs/languages/main\.py$'

# A check chooses its files itself. It prints what it finds, or fails.
on_each() { xargs --delimiter='\n' "$@"; }
style() { files_like '\.py$' | on_each flake8 --config tests/static/flake8.ini; }
only_older_files_are_excused() { diff <(grep '\.py$' tests/static/older_files) <(sed -n 's/^ \+\(.*\):.*/\1/p' tests/static/flake8.ini); }
format() { black_on_new_files --check --diff; }
types() { new_files_like "$typed" | on_each mypy --config-file tests/static/mypy.ini; }

# All checks run in a copy, so that faults can be planted there.
mkdir "$work/copy"
{ files_like '\.py$|(^|/)(flake8\.ini|mypy\.ini|pyproject\.toml)$' && echo tests/static/older_files; } | on_each cp --parents --target-directory="$work/copy"
in_copy() { (cd "$work/copy" && "$@"); }
checks=(style only_older_files_are_excused format types)
for check in "${checks[@]}"; do
  # One version of black judges the format, because the layout changes each year.
  [[ $check != format || $(black --version) == 'black, 23.'* ]] || continue
  test_that "$check" finds_nothing in_copy "$check"
done

# From here on the checks get only the files with a fault.
: >"$work/files"
plant() { # FILE TEXT: adds the text to a file, which may be new
  mkdir -p "$(dirname "$work/copy/$1")"
  printf '%b\n' "$2" >>"$work/copy/$1"
  grep -qxF "$1" "$work/files" || echo "$1" >>"$work/files"
}
new=client/python/pg_idempotency/planted.py known=client/python/pg_idempotency/_base/log.py
plant "$new" 'import os\n\n\ndef untyped(value):\n    return len(1)'
plant client/python/tests/test_planted.py 'value=1'
plant docs/site/planted.py 'print(missing)'
plant client/examples/planted.py "value = 'a'\n# $(seq -s ' ' 40)"
for folder in conformance docs histories; do plant "tests/$folder/planted_in_$folder.py" 'number: int = "one"'; done
plant "$known" "\n\ndef planted() -> None:\n    printable(200, missing)\n    warn_once(1, 'text')"
plant tests/bench/one_key.py 'print( missing )'
plant tests/static/flake8.ini '    docs/site/planted.py:E1'
for check in "${checks[@]}"; do in_copy "$check" >"$work/$check" 2>&1 && not_ok "$check fails if there is a fault"; done

finds() { # CHECK FAULT PATTERN
  test_that "$1 finds $2" grep -E "$3" "$work/$1"
}
finds style 'an unused import in a new file of the package' "^$new:.* F401 "
finds style 'a missing space in a new test' '/test_planted.py:.* E225 '
finds style 'an undefined name in another folder' '^docs/site/planted.py:.* F821 '
finds style 'an undefined name in the package' "^$known:.* F821 "
finds style 'an undefined name in an older program' '^tests/bench/one_key.py:.* F821 '
finds only_older_files_are_excused 'a new file in flake8.ini' '^> docs/site/planted.py'
finds types 'a function without types in a new file of the package' "^$new:.*\[no-untyped-def\]"
finds types 'a wrong argument in a new file of the package' "^$new:.*\[arg-type\]"
for folder in conformance docs histories; do finds types "a wrong type in tests/$folder" "/planted_in_$folder.py:.*\[assignment\]"; done
finds types 'a surplus argument' "^$known:.*\[call-arg\]"
finds style 'a comment of more than 100 columns' '^client/examples/planted.py:.* E501 '
finds format 'single quotes' "^--- $known"
finds format 'a missing space in a new test' '^--- client/python/tests/test_planted.py'
finds format 'single quotes in an example' '^--- client/examples/planted.py'
test_nothing 'format leaves an older program alone' "$(grep '^--- tests/bench/one_key.py' "$work/format")"

# From here on the checks get two files without a fault, so only the tool can fail.
printf '%s\n' client/python/pg_idempotency/_base/keys.py tests/vectors/strict_json.py >"$work/files"
fails() { ! finds_nothing "$@"; }
printf '[flake8]\nmax-complexity = many\n' >"$work/copy/tests/static/flake8.ini"
printf '[mypy]\nplugins = missing_plugin\n' >"$work/copy/tests/static/mypy.ini"
printf '[tool.black\n' >"$work/copy/client/python/pyproject.toml"
for check in style format types; do test_that "$check fails if its tool crashes" fails in_copy "$check"; done
