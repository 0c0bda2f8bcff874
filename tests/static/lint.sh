#!/usr/bin/env bash
# Checks scripts, texts, C++, Go and SQL: shellcheck, shfmt, codespell, clang-format, gofmt, and the rules that hold for every file. Prints a line per rule.
# Each rule also has to find a planted fault.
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
shell_format() { shfmt --diff "$@"; }
examples_fit_100_columns() { forbids -E '^.{101}' "$@"; }
sql_fits_100_columns() { forbids -E '^.{101}' "$@"; }
cpp_format() { clang-format --style=file:.clang-format --dry-run --Werror "$@"; }
older_cpp_format() { clang-format --style='{BasedOnStyle: InheritParentConfig, ReflowComments: false}' --dry-run --Werror "$@"; }
# clang-format does not break strings. A raw string is excused, because a line break would change its value.
cpp_fits_120_columns() {
  awk '!end && match($0, /[ (]R"[a-z]*\(/) { end = ")" substr($0, RSTART + 3, RLENGTH - 4) "\"" }
    !end && length > 120 { print FILENAME ":" FNR }
    end && index($0, end) { end = "" }' "$@"
}
go_format() { gofmt -l "$@"; }

finds_fault() { ! finds_nothing "$1" "$2" && grep -F "$2" "$work/findings"; } # RULE FILE
holds() {                                                                     # RULE NAME-OF-A-BAD-FILE ITS-TEXT FILE...
  test_that "$1" finds_nothing "$1" "${@:4}"
  printf '%b\n' "$3" >"$work/$2"
  test_that "$1 finds a fault" finds_fault "$1" "$work/$2"
}

mapfile -t all <"$work/files"
mapfile -t texts < <(grep -vE '\.out$|/vectors/|/corpus/' "$work/files")
mapfile -t sources < <(files_like '\.(cpp|hpp|c|h)$')
mapfile -t new_cpp < <(new_files_like '\.(cpp|hpp)$')
mapfile -t older_cpp < <(grep -E '\.(cpp|hpp)$' tests/static/older_files)
mapfile -t new_go < <(new_files_like '\.go$')
mapfile -t scripts < <(scripts_among "${all[@]}")
mapfile -t new_scripts < <(scripts_to_format)
# These three are older than this rule.
mapfile -t new_sql < <(files_like '^sql/.*\.sql$' | grep -vE '^sql/(portable/(keys|settings)|extension/declarations)\.sql$')
mapfile -t spelled < <(files_like '\.(cpp|hpp|c|h|md|sql|spec|sh)$|^Makefile$')

holds no_dash_but_the_hyphen a.md 'one \xe2\x80\x93 two' "${all[@]}"
holds no_trailing_white_space a.md 'one ' "${texts[@]}"
holds sources_begin_with_a_comment a.cpp 'int a;' "${sources[@]}"
holds nothing_left_open a.cpp '// TO''DO' "${sources[@]}" "${scripts[@]}"
holds shell_scripts a.sh '#!/bin/bash\nrm -r $(ls)' "${scripts[@]}"
holds spelling a.md 'rec''ieve' "${spelled[@]}"
holds sql_fits_100_columns a.sql "SELECT $(seq -s , 40);" "${new_sql[@]}"
mapfile -t examples < <(new_files_like '^client/examples/.*\.(go|java|php|rs)$')
holds examples_fit_100_columns a.php "# $(seq -s , 40)" "${examples[@]}"
holds cpp_fits_120_columns a.cpp "auto a = R\"(\n)\";\nauto b = \"$(seq -s , 50)\";" "${new_cpp[@]}"
! command -v gofmt >/dev/null || holds go_format a.go 'package   a' "${new_go[@]}"
# Judged by one version: each has a layout of its own.
if [[ $(clang-format --version) == *'version 14.'* ]]; then
  holds cpp_format a.cpp "// $(seq -s ' ' 50)" "${new_cpp[@]}"
  holds older_cpp_format a.cpp 'int   a;' "${older_cpp[@]}"
fi
[[ $(shfmt --version) != *3.6.* ]] || holds shell_format a.sh 'ls  -l' "${new_scripts[@]}"

# A checkout on Windows has a file with the name of the target in place of a link.
test_nothing no_file_is_a_link "$(find "${all[@]}" -maxdepth 0 -type l)"

fails() { ! finds_nothing "$@"; }
test_that a_linter_that_crashes_has_failed fails shell_scripts --no-such-option
test_that a_linter_that_fails_in_silence_has_failed fails false

# The list of exceptions only shrinks. If you remove a file from it, change this hash.
is_the_known_list() { [ "$(grep -v '^#' "$1" | sha256sum | cut -c 1-16)" = 3565bb0a0b6fe0f0 ]; } # FILE
mapfile -t older < <(grep -v '^#' tests/static/older_files)
test_that each_older_file_is_there ls "${older[@]}"
test_that no_file_was_added_to_them is_the_known_list tests/static/older_files
test_that an_added_file_is_seen fails is_the_known_list <(cat tests/static/older_files && echo client/new.py)
test_that a_replaced_file_is_seen fails is_the_known_list <(sed '$s/.*/new.py/' tests/static/older_files)
