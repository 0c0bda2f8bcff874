#!/usr/bin/env bash
# The extension and the library compile with Debian's GCC 12, which builds the Debian packages and
# lacks parts of C++23. Prints a line per part.
. "$(dirname "$0")/../support/lib.sh"
tests/support/packages.sh g++-12

compiles() { # FOLDER OPTION...: its sources as one unit
  tests/support/files.sh | sed -nE "s,^($1)/.*\.cpp$,#include \"&\",p" |
    g++-12 -std=c++23 -fsyntax-only -w -I. -Iclient{,/include} "${@:2}" -x c++ -
}

test_that 'the shared code compiles' compiles client/core
test_that 'the library compiles' compiles client/src -Iclient/src -isystem "$("$pg_config" --includedir)"
test_that 'the extension compiles' compiles extension -Iextension -Isql '-DIDEMPOTENCY_VERSION=""' \
  -isystem "$("$pg_config" --includedir-server)"
