#!/usr/bin/env bash
# Checks scripts, texts, C++ and SQL: shellcheck, codespell, and the rules that hold for every file. Prints a line per rule.
. "$(dirname "$0")/lib.sh"

# A rule gets files. It prints what it finds, or fails.
forbids() { # GREP-OPTION... PATTERN FILE...
  local status=0
  LC_ALL=C.UTF-8 grep --line-number --with-filename --binary-files=without-match "$@" || status=$?
  [ "$status" = 1 ]
}
no_dash_but_the_hyphen() { forbids -P '[\x{2010}-\x{2015}]' "$@"; }
no_trailing_white_space() { forbids -E '[[:space:]]+$' "$@"; }
nothing_left_open() { forbids -E 'TO''DO|FIX''ME' "$@"; }
sources_begin_with_a_comment() { awk 'FNR == 1 && !/^\/\// { print FILENAME }' "$@"; }
# Left out: variables that a sourced file sets or reads, and cd, since a script ends at the first error.
shell_scripts() { shellcheck --severity=warning --exclude=SC2034,SC2154,SC2164,SC2120 "$@"; }
spelling() { codespell --ignore-words-list=advices,brin,crate "$@"; } # Drogon has advices
examples_fit_100_columns() { forbids -E '^.{101}' "$@"; }
sql_fits_100_columns() { forbids -E '^.{101}' "$@"; }
# clang-format does not break strings. A raw string is excused, because a line break would change its value.
cpp_fits_120_columns() {
  awk '!end && match($0, /[ (]R"[a-z]*\(/) { end = ")" substr($0, RSTART + 3, RLENGTH - 4) "\"" }
    !end && length > 120 { print FILENAME ":" FNR }
    end && index($0, end) { end = "" }' "$@"
}

holds() { test_that "$1" finds_nothing "$@"; } # RULE FILE...

mapfile -t all <"$work/files"
mapfile -t texts < <(grep -vE '\.out$|/vectors/|/corpus/' "$work/files")
mapfile -t sources < <(files_like '\.(cpp|hpp|c|h)$')
mapfile -t new_cpp < <(new_files_like '\.(cpp|hpp)$')
mapfile -t scripts < <(scripts_among "${all[@]}")
# These three are older than this rule.
mapfile -t new_sql < <(files_like '^sql/.*\.sql$' | grep -vE '^sql/(portable/(keys|settings)|extension/declarations)\.sql$')
mapfile -t spelled < <(files_like '\.(cpp|hpp|c|h|md|sql|spec|sh)$|^Makefile$')
mapfile -t examples < <(new_files_like '^client/examples/.*\.(go|java|php|rs)$')
mapfile -t older < <(grep -v '^#' tests/static/older_files)

holds no_dash_but_the_hyphen "${all[@]}"
holds no_trailing_white_space "${texts[@]}"
holds sources_begin_with_a_comment "${sources[@]}"
holds nothing_left_open "${sources[@]}" "${scripts[@]}"
holds shell_scripts "${scripts[@]}"
holds spelling "${spelled[@]}"
holds sql_fits_100_columns "${new_sql[@]}"
holds examples_fit_100_columns "${examples[@]}"
holds cpp_fits_120_columns "${new_cpp[@]}"
# A checkout on Windows has a file with the name of the target in place of a link.
test_that no_file_is_a_link finds_nothing find "${all[@]}" -maxdepth 0 -type l
test_that each_older_file_is_there ls "${older[@]}"
