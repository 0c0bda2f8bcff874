#!/usr/bin/env bash
# Checks that make format would change no file in C++, Go, Python or shell. Prints a line per language. Each version of a
# formatter has a layout of its own, so this check needs those of Debian 12 for C++ and shell, and fails with others.
. "$(dirname "$0")/lib.sh"
. tests/conformance/apps/go/toolchain.sh
install_python_packages

needs_version() { # FORMATTER PATTERN
  local version
  version=$("$1" --version) || return 1
  [[ $version =~ $2 ]] || { echo "this check needs the $1 of Debian 12, and not: $version" && return 1; }
}
cpp() {
  needs_version clang-format 'version 14\.' &&
    new_files_like '\.(cpp|hpp)$' | xargs clang-format --style=file:.clang-format --dry-run --Werror &&
    grep -E '\.(cpp|hpp)$' tests/static/older_files |
    xargs clang-format --style='{BasedOnStyle: InheritParentConfig, ReflowComments: false}' --dry-run --Werror
}
golang() { new_files_like '\.go$' | xargs gofmt -l; }
python() { black_on_new_files --check --diff; }
shell() { needs_version shfmt '3\.6\.' && scripts_to_format | xargs shfmt --diff; }

for language in cpp golang python shell; do test_that "$language is formatted" finds_nothing "$language"; done
