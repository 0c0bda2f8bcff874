#!/usr/bin/env bash
# Checks all files in Python with flake8, and the package and the programs that judge it with mypy. Prints a line per check.
# Each check also has to find planted faults. Called by make lint and tests/run.sh.
. "$(dirname "$0")/lib.sh"

package='^client/python/pg_idempotency/.*\.py$'
# The applications in tests/conformance/apps and the tests of the package are not typed, because their frameworks are not.
typed="$package"'|^tests/(histories|conformance/protocol)/.*\.py$|^tests/(conformance|docs)/[^/]*\.py$'
older_files_like() { files_like "$1" | grep -xFf tests/static/older_files; } # PATTERN

# A check chooses its files itself. It prints what it finds, or fails.
on_each() { xargs --delimiter='\n' "$@"; }
# E402: Django needs its settings before some imports.
style() { new_files_like '\.py$' | on_each flake8 --max-line-length 170 --extend-ignore E402; }
errors_in_older_files() { older_files_like '\.py$' | on_each flake8 --select E9,F; }
check_types() { on_each mypy --follow-imports silent --ignore-missing-imports --no-error-summary "$@"; }
types() { new_files_like "$typed" | check_types --strict --cache-dir "$work/strict"; }
types_in_older_files() { older_files_like "$package" | check_types --config-file "$work/older.ini" --cache-dir "$work/loose"; }
# Without annotations, mypy cannot know the attributes of an object, or the type of a variable or a ContextVar that starts as None.
cat >"$work/older.ini" <<'END'
[mypy]
check_untyped_defs = True
strict_optional = False
no_site_packages = True
disable_error_code = assignment, attr-defined, has-type, misc, operator, union-attr, var-annotated
[mypy-contextvars]
follow_imports = skip
follow_imports_for_stubs = True
END

# All checks run in a copy, so that faults can be planted there.
mkdir "$work/copy"
{ files_like '\.py$|(^|/)(\.flake8|setup\.cfg|mypy\.ini|pyproject\.toml)$' && echo tests/static/older_files; } | on_each cp --parents --target-directory="$work/copy"
in_copy() { (cd "$work/copy" && "$@"); }
checks=(style errors_in_older_files types types_in_older_files)
for check in "${checks[@]}"; do test_that "$check" finds_nothing in_copy "$check"; done

plant() { # FILE TEXT: adds the text to a file, which may be new
  mkdir -p "$(dirname "$work/copy/$1")"
  printf '%b\n' "$2" >>"$work/copy/$1"
  grep -qxF "$1" "$work/files" || echo "$1" >>"$work/files"
}
new=client/python/pg_idempotency/planted.py older=client/python/pg_idempotency/exchange.py
plant "$new" 'import os\n\n\ndef untyped(value):\n    return len(1)'
plant client/python/tests/test_planted.py 'value=1'
plant docs/site/planted.py 'print(missing)'
for folder in conformance docs histories; do plant "tests/$folder/planted_in_$folder.py" 'number: int = "one"'; done
plant "$older" '\n\ndef planted():\n    phrase_of(200, missing)\n    warn_once(1, "text")'
plant tests/bench/run.py 'print(missing)'
for check in "${checks[@]}"; do in_copy "$check" >"$work/$check" 2>&1 && not_ok "$check fails if there is a fault"; done

finds() { # CHECK FAULT PATTERN
  test_that "$1 finds $2" grep -E "$3" "$work/$1"
}
finds style 'an unused import in a new file of the package' "^$new:.* F401 "
finds style 'a missing space in a new test' '/test_planted.py:.* E225 '
finds style 'an undefined name in another folder' '^docs/site/planted.py:.* F821 '
finds errors_in_older_files 'an undefined name in the package' "^$older:.* F821 "
finds errors_in_older_files 'an undefined name in a program' '^tests/bench/run.py:.* F821 '
finds types 'a function without types in a new file of the package' "^$new:.*\[no-untyped-def\]"
finds types 'a wrong argument in a new file of the package' "^$new:.*\[arg-type\]"
for folder in conformance docs histories; do finds types "a wrong type in tests/$folder" "/planted_in_$folder.py:.*\[assignment\]"; done
finds types_in_older_files 'a surplus argument' "^$older:.*\[call-arg\]"
finds types_in_older_files 'a wrong argument' "^$older:.*\[arg-type\]"

# From here on the checks get two files without a fault, so only the tool can fail.
printf '%s\n' client/python/pg_idempotency/{log,keys}.py >"$work/files"
fails() { ! finds_nothing "$@"; }
printf '[flake8]\nmax-complexity = many\n' >"$work/copy/.flake8"
printf '[mypy]\nplugins = missing_plugin\n' | tee "$work/older.ini" >"$work/copy/mypy.ini"
for check in "${checks[@]}"; do test_that "$check fails if its tool crashes" fails in_copy "$check"; done
