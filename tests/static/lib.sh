# The files that the linters look at. Sourced by format.sh and by the script of each linter.
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../support/lib.sh"

# Recorded rows and responses stay as they were.
tests/support/files.sh | grep -vE '^tests/formats/.*/(rows\.sql|responses)$' >"$work/files"
files_like() { grep -E "$1" "$work/files"; }                                # PATTERN
new_files_like() { files_like "$1" | grep -vxFf tests/static/older_files; } # PATTERN

# The width is given here, because black would look for it in a pyproject.toml at the project's root.
black_on_new_files() { new_files_like '\.py$' | xargs black --quiet --line-length 100 "$@"; } # OPTION...

scripts_among() { grep -lE '^#!/usr/bin/env bash|^# shellcheck shell=bash' "$@"; } # FILE...
scripts_to_format() {
  local files
  mapfile -t files < <(new_files_like .)
  scripts_among "${files[@]}"
}
