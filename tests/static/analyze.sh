#!/usr/bin/env bash
# The product's sources under clang-tidy (.clang-tidy says what it looks for) and cppcheck. Prints a line per source, then one for cppcheck.
# Called by make check-analyze; with names of sources, clang-tidy looks at these alone.
. "$(dirname "$0")/../support/lib.sh"

tests/support/packages.sh clang-tidy-22 cppcheck
build=$build/analyze
jobs=${JOBS:-$(nproc)}

server=$("$pg_config" --includedir-server)
cmake -S client -B "$build" -DCMAKE_EXPORT_COMPILE_COMMANDS=ON -DIDEMPOTENCY_TESTS=OFF >"$work/log" 2>&1 || { cat "$work/log"; exit 1; }
# As PGXS compiles them; the server's headers count as the system's.
extension=(-std=c++23 '-DIDEMPOTENCY_VERSION=""' -Iextension -Isql -Iclient -Iclient/include -isystem "$server")
# The sources in older_files get no lint pass, so they are spared the checks that ask for a newer style.
newer_checks=-modernize-use-ranges,-modernize-use-integer-sign-comparison,-misc-const-correctness
newer_checks+=,-readability-container-contains,-readability-simplify-boolean-expr,-bugprone-unchecked-optional-access
export build server newer_checks
tidy() { # SOURCE
  local log spared=
  ! grep -qxF "$1" tests/static/older_files || spared=$newer_checks
  case $1 in
    extension/*) set -- "$1" -- "${@:2}" ;;
    *) set -- "$1" -p "$build" ;;
  esac
  if log=$(clang-tidy-22 --quiet --checks="$spared" "$@" 2>/dev/null); then ok "clang_tidy $1"; else not_ok "clang_tidy $1" && echo "$log" && return 1; fi
}
export -f tidy ok not_ok
mapfile -t sources < <(if [ $# -gt 0 ]; then printf '%s\n' "$@"; else tests/support/files.sh | grep -E '^(client|extension)/.*\.cpp$' | grep -v '^client/examples/'; fi)
# The largest come first, so that none is waited for at the end.
printf '%s\n' "${sources[@]}" | xargs stat --format='%s %n' | sort -rn | cut -d ' ' -f 2 |
  xargs -P "$jobs" -I{} bash -c 'tidy "$@"' tidy {} "${extension[@]}" || failed=1
[ $# = 0 ] || exit "$failed"

# Left to taste: a loop may be clearer than an algorithm, and a local variable may be called like a function.
# A parameter of a statement is made from a value without a word, that is what it is for.
# The readers of settings share one type. In three files cppcheck misses the use of a member, such as in a catch clause.
# The constructor of Service is released with its parameter by value.
# cppcheck also overlooks what a destructor frees, that a static variable keeps its first value, and what httplib changes.
findings=$(cppcheck --quiet --inline-suppr --std=c++20 --enable=warning,style,performance,portability --template='{file}:{line}: {id}: {message}' \
  --suppress=useStlAlgorithm --suppress=shadowFunction --suppress=constParameterCallback:extension/settings.cpp \
  --suppress=unusedStructMember:{extension/settings.cpp,extension/keys/started_keys.cpp,client/src/libpq/rows.cpp} --suppress=passedByValue:client/src/service.cpp \
  --suppress=noExplicitConstructor:client/include/idempotency/transaction.hpp --suppress=noExplicitConstructor:extension/pg/spi.hpp \
  --suppress=unreadVariable:client/src/libpq/per_process.hpp --suppress=knownConditionTrueFalse:extension/pg/local_settings.hpp \
  --suppress=variableScope:client/src/service.cpp --suppress=constParameter:client/include/idempotency/adapters/detail/httplib/routes.hpp \
  -DPQXX_VERSION_MAJOR=7 -DPQXX_VERSION_MINOR=0 '-DCppAsString2(x)=#x' \
  -DPG_VERSION_NUM=180000 -DIDEMPOTENCY_EXPORT= -DIDEMPOTENCY_HIDDEN= -Iclient -Iclient/include -Iclient/src -I"$build/doctor" -Iextension -Isql -iclient/examples client extension 2>&1)
test_nothing cppcheck "$findings"
