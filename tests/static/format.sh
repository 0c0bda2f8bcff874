#!/usr/bin/env bash
# Formats all sources except those in older_files: C++ at 120 columns, and JavaScript, Python and Ruby at 100.
# Go and shell keep their lines. SQL and the functions to copy in Java, PHP and Rust have no formatter here, so lint.sh only checks their width.
# The formatters do not break strings, and most do not break comments. The linters name the lines that you have to wrap.
. "$(dirname "$0")/lib.sh"
install_python_packages

new_files_like '\.(cpp|hpp)$' | xargs clang-format -i
scripts_to_format | xargs shfmt --write
! command -v gofmt >/dev/null || new_files_like '\.go$' | xargs gofmt -w
! command -v mvn >/dev/null || client/java/tests/format.sh --write
black_on_new_files
tests/static/javascript.sh format
# RuboCop comes last, because it fails on a line that it cannot break.
new_files_like '\.(rb|ru|gemspec)$' | xargs rubocop --config tests/static/rubocop.yml --fix-layout --format quiet
