#!/usr/bin/env bash
# The product's sources under clang-tidy (.clang-tidy says what it looks for) and cppcheck. Prints a line per source, then one for cppcheck.
# Called by make check-analyze; with names of sources, clang-tidy looks at these alone. The public header of an adapter
# counts as a source, because the library does not include it.
. "$(dirname "$0")/../support/lib.sh"

tests/support/packages.sh clang-tidy-22 cppcheck
build=$build/analyze
jobs=${JOBS:-$(nproc)}

adapters=(client/include/idempotency/adapters/*.hpp)
# clang-tidy follows the optionals of a template only where it is instantiated, which these programs do for the adapters.
programs=(client/examples/existing.cpp tests/integration/at_most_once_beast_test.cpp tests/{drogon,libpqxx}/service.cpp)
mapfile -t sources < <(
  if [ $# -gt 0 ]; then printf '%s\n' "$@" && exit; fi
  tests/support/files.sh | grep -E '^(client|extension)/.*\.cpp$' | grep -v '^client/examples/'
  printf '%s\n' "${adapters[@]}" "${programs[@]}"
)

# Debian 12 has no Drogon, so its headers come from Debian 14. This apt has lists of its own, and installs nothing.
unpack_drogon() {
  local package apt=(apt-get -qq -o Acquire::Languages=none -o Acquire::Check-Valid-Until=false -o Dir::Cache="$work/cache"
    -o Dir::State::Lists="$work/lists" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=/dev/null)
  mkdir -p "$work"/{lists,cache/archives}/partial
  # shellcheck disable=SC2016
  apt-get indextargets --format 'deb $(REPO_URI) forky main' 'Label: Debian' | sort -u >"$work/sources.list"
  "${apt[@]}" update
  (cd "$work" && "${apt[@]}" download libdrogon-dev libjsoncpp-dev libtrantor-dev)
  for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/drogon"; done
  mv "$work/drogon/usr/include" "$build/drogon"
}

cmake -S client -B "$build" -DCMAKE_EXPORT_COMPILE_COMMANDS=ON -DIDEMPOTENCY_TESTS=OFF >"$work/log" 2>&1 || { cat "$work/log"; exit 1; }
[[ ${sources[*]} != *drogon* ]] || [ -d "$build/drogon" ] || unpack_drogon

# Clang would take the standard library of Debian's GCC, which is too old. So it gets the folders that our compiler searches.
clang_tidy=(clang-tidy-22 --quiet --extra-arg=-nostdinc++)
for folder in $(g++ -x c++ -E -v /dev/null 2>&1 | grep '^ /.*/c++' | grep -v ' -'); do clang_tidy+=("--extra-arg=-isystem$folder"); done
# As PGXS compiles them; the server's headers count as the system's.
extension=(-std=c++23 '-DIDEMPOTENCY_VERSION=""' -Iextension -Isql -Iclient -Iclient/include -isystem "$("$pg_config" --includedir-server)")
read -ra adapter_flags <<<"-Iclient/include $(pkg-config --cflags cpp-httplib libpq)"
adapter_flags+=(-isystem "$build/drogon" -isystem "$build/drogon/jsoncpp")
# The sources in older_files get no lint pass, so they are spared the checks that ask for a newer style.
newer_checks=-modernize-use-ranges,-modernize-use-integer-sign-comparison,-misc-const-correctness
newer_checks+=,-modernize-return-braced-init-list,-cppcoreguidelines-owning-memory
newer_checks+=,-readability-container-contains,-readability-simplify-boolean-expr,-bugprone-unchecked-optional-access

tidy() { # SOURCE
  local log checks='' options
  ! grep -qxF "$1" tests/static/older_files || checks=$newer_checks
  case $1 in
    extension/*) options=(-- "${extension[@]}") ;;
    client/include/*) options=(-- -x c++-header -std=c++20 "${adapter_flags[@]}") ;;
    client/examples/* | tests/*)
      checks='-*,bugprone-unchecked-optional-access'
      options=(--line-filter='[{"name": ".hpp"}]' --header-filter=client/include/ -- -std=c++23 -Iclient -Itests/support "${adapter_flags[@]}")
      ;;
    *) options=(-p "$build") ;;
  esac
  if log=$("${clang_tidy[@]}" --checks="$checks" "$1" "${options[@]}" 2>/dev/null); then ok "clang_tidy $1"; else not_ok "clang_tidy $1" && echo "$log" && return 1; fi
}
# The largest come first, so that none is waited for at the end.
stat --format='%s %n' "${sources[@]}" | sort -rn | cut -d ' ' -f 2 |
  xargs -P "$jobs" -n 1 bash -c "$(declare -p build clang_tidy extension adapter_flags newer_checks && declare -f tidy ok not_ok)"$'\ntidy "$1"' tidy || failed=1
[ $# = 0 ] || exit "$failed"

# Left to taste: a loop may be clearer than an algorithm, and a local variable may be called like a function.
# A parameter of a statement is made from a value without a word, that is what it is for.
# The readers of settings share one type. In three files cppcheck misses the use of a member, such as in a catch clause.
# The constructor of Service is released with its parameter by value.
# cppcheck also overlooks what a destructor frees, that a static variable keeps its first value, and what httplib changes.
# In Drogon's advice, it takes a move beside a parameter pack for two moves. MAJOR, MINOR and PATCH are Drogon's version.
findings=$(cppcheck --quiet --inline-suppr --std=c++20 --enable=warning,style,performance,portability --template='{file}:{line}: {id}: {message}' \
  --suppress=useStlAlgorithm --suppress=shadowFunction --suppress=constParameterCallback:extension/settings.cpp \
  --suppress=unusedStructMember:{extension/settings.cpp,extension/keys/started_keys.cpp,client/src/libpq/rows.cpp} --suppress=passedByValue:client/src/exchange/service.cpp \
  --suppress=noExplicitConstructor:client/include/idempotency/transaction.hpp --suppress=noExplicitConstructor:extension/pg/spi.hpp \
  --suppress=unreadVariable:client/src/libpq/per_process.hpp --suppress=knownConditionTrueFalse:extension/pg/local_settings.hpp \
  --suppress=variableScope:client/src/exchange/service.cpp --suppress=constParameter:client/include/idempotency/adapters/detail/httplib/routes.hpp \
  --suppress=accessMoved:client/include/idempotency/adapters/detail/drogon/advice.hpp \
  -DPQXX_VERSION_MAJOR=7 -DPQXX_VERSION_MINOR=0 -DMAJOR=1 -DMINOR=9 -DPATCH=13 '-DCppAsString2(x)=#x' \
  -DPG_VERSION_NUM=180000 -DIDEMPOTENCY_EXPORT= -DIDEMPOTENCY_HIDDEN= -Iclient -Iclient/include -Iclient/src -I"$build/doctor" -Iextension -Isql -iclient/examples \
  client extension "${adapters[@]}" 2>&1)
test_nothing cppcheck "$findings"
