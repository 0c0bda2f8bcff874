#!/usr/bin/env bash
# Compiles and links for macOS on arm64, and runs nothing. Prints a line per test.
# It needs micromamba.
#
#   macos.sh extension   finds most with PostgreSQL 15 to 17, whose int64 is not int64_t on macOS
#   macos.sh library     also the tools, the example and the programs of make test
. "$(dirname "$0")/../support/lib.sh"
. tests/packaging/macos_toolchain.sh
install_python_packages

exports_what_it_does_on_linux() {
  diff <(exported_by extension/pg_idempotency.so | sort) \
    <("$llvm/bin/llvm-nm" --extern-only --defined-only --just-symbol-name \
      "$work"/extension/pg_idempotency.* | sort)
}

check_extension() {
  # PGXS passes on the server's options, and Postgres.app is built for an old macOS.
  make_server -mmacosx-version-min=11.0
  tests/support/files.sh | grep -E '^(extension|client/core|client/include|sql)/' | xargs cp --parents -t "$work"
  test_that 'the extension links for macOS' \
    make -C "$work/extension" system=Darwin PG_CONFIG="$toolchain/pg_config" WERROR=1
  test_that 'it exports the same names as on Linux' exports_what_it_does_on_linux
}

# The libraries are shared, because only then does the linker look for each name that they use.
check_library() {
  local target
  add_libraries
  PATH=$toolchain:$PATH cmake -S client -B "$work/build" \
    -DCMAKE_SYSTEM_NAME=Darwin -DCMAKE_SYSTEM_VERSION=23 -DCMAKE_OSX_SYSROOT="$sdk" \
    -DCMAKE_CXX_COMPILER="$toolchain/clang++" -DCMAKE_AR="$llvm/bin/llvm-ar" \
    -DCMAKE_RANLIB="$llvm/bin/llvm-ranlib" -DCMAKE_INSTALL_NAME_TOOL=/bin/false \
    -DCMAKE_FIND_ROOT_PATH="$sdk" -DCMAKE_FIND_ROOT_PATH_MODE_{INCLUDE,LIBRARY,PACKAGE}=ONLY \
    -DCMAKE_BUILD_TYPE=None -DCMAKE_UNITY_BUILD=ON -DBUILD_SHARED_LIBS=ON \
    -DIDEMPOTENCY_TESTS=ON -DIDEMPOTENCY_WERROR=ON -DORDERS_BEAST=OFF
  for target in idempotency{,_protocol} idempotency-{doctor,fingerprint,openapi,verify}; do
    test_that "$target links for macOS" cmake --build "$work/build" --target "$target"
  done
  for target in orders_server {unit,integration,conformance}_tests; do
    test_that "$target compiles for macOS" cmake --build "$work/build" --target "$target" -- -k
  done
}

[[ $* == extension || $* == library ]] || { sed -n 's/^#   /usage: /p' tests/packaging/macos.sh >&2 && exit 2; }
make_sdk
make_compilers
"check_$1"
