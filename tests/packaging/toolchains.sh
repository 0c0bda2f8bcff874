#!/usr/bin/env bash
# Builds the library in other ways than make does, moves each installation, and builds programs on it. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"

tests/support/packages.sh clang-22 libc++-22-dev libc++abi-22-dev locales
clang='clang++-22 -stdlib=libc++'
jobs=${JOBS:-$(nproc)}
hide=-DCMAKE_DISABLE_FIND_PACKAGE_

installs() { # NAME OPTION...: with the compiler $CXX. The prefix is then moved to $work/NAME.
  cmake -S client -B "$work/$1.build" -DCMAKE_INSTALL_PREFIX="$work/before" -DCMAKE_BUILD_TYPE=None -DCMAKE_UNITY_BUILD=ON -DIDEMPOTENCY_WERROR=ON \
    "${hide}CLI11=ON" -DPKG_CONFIG_EXECUTABLE=/bin/false "${@:2}" &&
    cmake --build "$work/$1.build" --parallel "$jobs" && cmake --install "$work/$1.build" && mv "$work/before" "$work/$1"
}
with_cmake() { # NAME PROJECT [OPTION...]
  rm -rf "$work/cmake"
  cmake -S "$2" -B "$work/cmake" -DCMAKE_PREFIX_PATH="$work/$1" "${@:3}" && cmake --build "$work/cmake" && "$work/cmake/consumer"
}
# shellcheck disable=SC2086
compiles() { # NAME PACKAGE ARGUMENT...: into $work/program
  local flags
  flags=$(PKG_CONFIG_PATH=$work/$1/lib/pkgconfig pkg-config --cflags --libs "$2") && $CXX -std=c++23 "${@:3}" -o "$work/program" $flags
}
with_pkg_config() { compiles "$@" && LD_LIBRARY_PATH=$work/$1/lib "$work/program"; } # NAME PACKAGE SOURCE
protocol_with_pkg_config() {                                                         # NAME: pkg-config knows of nothing but OpenSSL and zlib
  mkdir -p "$work/known" &&
    cp "$(pkg-config --variable pcfiledir libcrypto)/libcrypto.pc" "$(pkg-config --variable pcfiledir zlib)/zlib.pc" "$work/known" &&
    PKG_CONFIG_LIBDIR=$work/known with_pkg_config "$1" idempotency-protocol tests/packaging/protocol/main.cpp && ! ldd "$work/program" | grep libpq
}
headers_stand_alone() { # NAME
  # shellcheck disable=SC2086
  $CXX -std=c++23 -x c++-header -fsyntax-only -I"$work/$1/include" "$work/$1"/include/idempotency/{,core/}*.hpp
}
foreign_exports() {
  nm --dynamic --demangle --defined-only --format=just-symbols "$work"/both/lib/libidempotency{,_protocol}.so >"$work/exports" &&
    { grep -vE '^([a-z ]+ for )?idempotency::|^$|\.so:$' "$work/exports" || true; }
}
builds_inside_of_namesakes() {
  local file project=$work/namesakes
  for file in $(cd client && ls core/*.hpp) $(cd client/src && find . -name '*.hpp'); do
    install -D <(echo '#error "a header of the application"') "$project/$file"
  done
  printf '%s\n' 'cmake_minimum_required(VERSION 4.4)' 'project(shop CXX)' 'include_directories(.)' "add_subdirectory($PWD/client ours)" \
    "add_executable(consumer $PWD/tests/packaging/main.cpp)" 'target_link_libraries(consumer idempotency::idempotency)' >"$project/CMakeLists.txt"
  with_cmake none "$project" -DCMAKE_BUILD_TYPE=None -DCMAKE_UNITY_BUILD=ON
}
# The build of make uses libstdc++.
same_numbers() {
  compiles clang idempotency tests/packaging/numbers.cpp && localedef -i de_DE -f UTF-8 "$work/de_DE.UTF-8" &&
    LOCPATH=$work LC_ALL=de_DE.UTF-8 "$work/program" >"$work/numbers" && grep -x 'the decimal point is ,' "$work/numbers" &&
    g++ -std=c++23 -I"$work/clang/include" tests/packaging/numbers.cpp "$build/libidempotency.a" -lpq -lcrypto -lz -o "$work/program" &&
    LC_ALL=C LD_LIBRARY_PATH=$build "$work/program" | sed '1s/\./,/' | diff - "$work/numbers"
}
extension_works() {
  local library=$work/sources/extension/pg_idempotency.so
  make -s -j "$jobs" -C "$work/sources/extension" PG_CONFIG="$pg_config" CXX="$clang" CXXFLAGS='-std=c++23 -fPIC' CXX_LIBRARY=-lc++ &&
    grep libc++ <<<"$(ldd "$library")" && cp "$library" "$cluster/root$("$pg_config" --pkglibdir)" && new_database shop migrations &&
    is t shop "SELECT idempotency_fingerprint('POST', '/', '[0.1000000000000000055]') = idempotency_fingerprint('POST', '/', '[0.1]')" &&
    refuses 'ERROR' shop "SELECT idempotency_configure('key_ttl', 'soon')"
}

export CXX=$clang
test_that 'Clang and libc++ build it without the tools' installs clang -DIDEMPOTENCY_TOOLS=OFF
test_that 'each installed header stands alone' headers_stand_alone clang
test_that 'CMake finds a moved prefix' with_cmake clang tests/packaging
test_that 'pkg-config finds a moved prefix' with_pkg_config clang idempotency tests/packaging/main.cpp
test_that 'the static library goes into a shared object' compiles clang idempotency -shared -fPIC -Wl,--no-undefined tests/packaging/main.cpp
test_that 'CMake finds the protocol without libpq' with_cmake clang tests/packaging/protocol "${hide}PostgreSQL=ON"
test_that 'pkg-config finds the protocol without libpq' protocol_with_pkg_config clang
test_that 'libc++ reads the same numbers, also with a decimal comma' same_numbers

export CXX=g++
test_that 'the protocol builds as a shared library without libpq' installs alone -DIDEMPOTENCY_LIBPQ=OFF -DBUILD_SHARED_LIBS=ON "${hide}PostgreSQL=ON"
test_that 'CMake finds that library' with_cmake alone tests/packaging/protocol "${hide}PostgreSQL=ON"
test_that 'pkg-config finds that library' protocol_with_pkg_config alone
test_that 'the tools without libpq are refused' ends_with 1 'need libpq' cmake -S client -B "$work/refused" -DIDEMPOTENCY_LIBPQ=OFF -DIDEMPOTENCY_TOOLS=ON
test_that 'both libraries build as shared ones' installs both -DBUILD_SHARED_LIBS=ON -DIDEMPOTENCY_TOOLS=OFF
test_that 'a program runs on the shared library' with_pkg_config both idempotency tests/packaging/main.cpp
test_that 'the shared libraries export only our own symbols' finds_nothing foreign_exports
test_that 'a project with headers of the same names can add the library' builds_inside_of_namesakes
mkdir "$work/old"
echo '#define PG_VERSION_NUM 130000' | tee "$work/old/pg_config.h" >"$work/old/libpq-fe.h"
test_that 'libpq 13 is refused' ends_with 1 'unsuitable version "13' cmake -S client -B "$work/old" -DPostgreSQL_INCLUDE_DIR="$work/old"
unset CXX

mkdir "$work/sources"
tar -c --exclude='*.o' --exclude='*.d' --exclude='*.so' extension client/core client/include sql | tar -x -C "$work/sources"
start_server
test_that 'the extension works with Clang and libc++' extension_works
