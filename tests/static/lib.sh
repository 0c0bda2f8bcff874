# The files that the linters look at. Sourced by lint.sh, python.sh and javascript.sh.
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../support/lib.sh"

# The programs of released versions stay as they were.
tests/support/files.sh | grep -v '^tests/released/[0-9]' >"$work/files"
files_like() { grep -E "$1" "$work/files"; }                                # PATTERN
new_files_like() { files_like "$1" | grep -vxFf tests/static/older_files; } # PATTERN

scripts_among() { grep -lE '^#!/usr/bin/env bash|^# shellcheck shell=bash' "$@"; } # FILE...
scripts_to_format() {
  local files
  mapfile -t files < <(new_files_like .)
  scripts_among "${files[@]}"
}
