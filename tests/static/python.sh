#!/usr/bin/env bash
# Checks all files in Python with flake8, and the package and the programs that judge it with mypy. Prints a line per check.
# Their options are in flake8.ini and mypy.ini.
. "$(dirname "$0")/lib.sh"
install_python_packages

package='^client/python/pg_idempotency/.*\.py$'
# The applications in tests/conformance/apps and the tests of the package are not typed, because their frameworks are not.
typed="$package"'|^tests/(histories|conformance/protocol|operations/setup)/.*\.py$|^tests/(bench|conformance|docs)/[^/]*\.py$'
typed+='|^client/examples/languages/.*\.py$|^tests/docs/languages/main\.py$'
typed+='|^tests/operations/access/(shops|.*_test)\.py$' # mypy takes only one conftest.py

# A check chooses its files itself. It prints what it finds, or fails.
on_each() { xargs --delimiter='\n' "$@"; }
style() { files_like '\.py$' | on_each flake8 --config tests/static/flake8.ini; }
only_older_files_are_excused() { diff <(grep '\.py$' tests/static/older_files) <(sed -n 's/^ \+\(.*\):.*/\1/p' tests/static/flake8.ini); }
types() { new_files_like "$typed" | on_each mypy --config-file tests/static/mypy.ini --cache-dir "$build/mypy"; }

for check in style only_older_files_are_excused types; do test_that "$check" finds_nothing "$check"; done
