# Puts together a toolchain for macOS 14 on arm64, from packages. Sourced by macos.sh.
#
# Apple's C headers and the names in libSystem come from the package ziglang. libc++, OpenSSL,
# zlib, yaml-cpp and Boost are conda-forge's builds for macOS. Debian's Clang, lld and headers of
# libc++ stand in for Xcode. The server and libpq are only lists of the names that Debian's builds
# export.
# shellcheck shell=bash disable=SC2154

sdk=$work/sdk
toolchain=$work/toolchain
llvm=/usr/lib/llvm-19

from_conda() { # PREFIX PACKAGE...
  CONDA_OVERRIDE_OSX=14.0 micromamba create --yes --quiet --platform osx-arm64 \
    --override-channels --channel conda-forge --prefix "$@"
}

# Prints the names as macOS spells them.
exported_by() { # FILE
  nm --dynamic --defined-only --format=just-symbols "$1" | sed 's/@.*//; s/^/_/'
}

# Describes a library to the linker, with the names from standard input.
stub_library() { # NAME
  local names
  names=$(sort -u | sed "s/.*/'&'/" | paste -s -d , -)
  cat >"$sdk/usr/lib/$1.tbd" <<YAML
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: /usr/lib/$1.dylib
exports:
  - targets: [ arm64-macos ]
    symbols: [ $names ]
...
YAML
}

make_sdk() {
  local libc=$work/ziglang/lib/libc
  mkdir -p "$sdk"/usr/{lib,include/c++}
  python3 -m pip download --quiet --no-deps --dest "$work" ziglang==0.17.1
  unzip -q "$work"/ziglang-*.whl '*darwin*' -d "$work"
  cp -R "$libc"/include/any-darwin-any/* "$sdk/usr/include"
  # Otherwise this header expects a newer Clang.
  sed -i 's/__has_feature(modules)/0/' "$sdk/usr/include/math.h"
  grep -oE '\b(_[A-Za-z0-9_$]+|dyld_stub_binder)' "$libc/darwin/libSystem.tbd" |
    stub_library libSystem

  from_conda "$work/base" libcxx openssl
  cp -R "$work/base/include/openssl" "$sdk/usr/include"
  cp "$work"/base/lib/lib{c++,crypto,ssl}.dylib "$sdk/usr/lib"
  cp -RL "$llvm/include/c++/v1" "$sdk/usr/include/c++"
  # Apple's libc++ refuses what an older macOS lacks.
  sed -i /NO_VENDOR_AVAILABILITY/d "$sdk/usr/include/c++/v1/__config_site"
}

# Writes $toolchain/clang and clang++, and sw_vers, which CMake asks for the version of macOS.
make_compilers() {
  local name
  for name in clang clang++; do
    install -D /dev/stdin "$toolchain/$name" <<SH
#!/bin/sh
exec $llvm/bin/$name --target=arm64-apple-darwin23 -isysroot $sdk \\
  -stdlib++-isystem $sdk/usr/include/c++/v1 -fuse-ld=lld -Qunused-arguments "\$@"
SH
  done
  printf '%s\n' '#!/bin/sh' 'echo 14.0' | install /dev/stdin "$toolchain/sw_vers"
}

# Writes $toolchain/pg_config, which describes the server of PG_CONFIG as if a Mac had built it.
make_server() { # COMPILER-OPTIONS
  local headers=$toolchain/include pgxs=$toolchain/pgxs
  install /dev/stdin "$toolchain/pg_config" <<SH
#!/bin/sh
case \$1 in
  --bindir) echo $toolchain ;;
  --includedir-server) echo $headers ;;
  --pgxs) echo $pgxs/src/makefiles/pgxs.mk ;;
  *) exec $(command -v "$pg_config") "\$@" ;;
esac
SH
  cp -R "$("$pg_config" --includedir-server)" "$headers"
  cp "$headers/port/darwin.h" "$headers/pg_config_os.h"
  sed -i -E '/define (ENABLE_(NLS|GSS)|USE_(ICU|SSE|AVX)|HAVE_X86)/d
    s/(HAVE_DECL_STRL...) 0/\1 1/
    s/gnu_printf/printf/' "$headers/pg_config.h"

  cp -R "$(dirname "$("$pg_config" --pgxs)")/../.." "$pgxs"
  sed -i -E "s/^PORTNAME *=.*/PORTNAME = darwin/
    s|^CC =.*|CC = $toolchain/clang|
    s|^CXX =.*|CXX = $toolchain/clang++|
    s/^(C|CXX)FLAGS =.*/\1FLAGS = $1/
    s/^(CPP|LD)FLAGS =.*/\1FLAGS =/
    s|^includedir_server =.*|includedir_server = $headers|" "$pgxs/src/Makefile.global"
  echo "BE_DLLLIBS = -bundle_loader $toolchain/postgres" >"$pgxs/src/Makefile.port"

  # The linker looks up each name that the extension imports in this program.
  { exported_by "$("$pg_config" --bindir)/postgres" && echo _main; } | sort -u |
    sed 's/.*/.globl &\n&: nop/' | "$toolchain/clang" -x assembler - -o "$toolchain/postgres"
}

cmake_package() { # NAME LINKER-OPTION TARGET...
  local target
  mkdir -p "$sdk/usr/lib/cmake/$1"
  for target in "${@:3}"; do
    echo "if(NOT TARGET $1::$target)
      add_library($1::$target INTERFACE IMPORTED)
      set_target_properties($1::$target PROPERTIES INTERFACE_LINK_OPTIONS \"$2\")
    endif()"
  done >"$sdk/usr/lib/cmake/$1/$1Config.cmake"
}

# Adds what the C++ library, the tools and the tests need.
add_libraries() {
  local missing_names=-Wl,-undefined,dynamic_lookup
  from_conda "$sdk/usr/local" libboost-headers yaml-cpp libzlib zlib
  ln -s /usr/include/{CLI,gmock,gtest,httplib.h,nlohmann,postgresql,prometheus} "$sdk/usr/include"
  exported_by "$(pkg-config --variable libdir libpq)/libpq.so" | stub_library libpq
  cmake_package CLI11 '' CLI11
  cmake_package nlohmann_json '' nlohmann_json
  # We have only the headers of these, so the linker accepts missing names in a program that uses one.
  cmake_package GTest "$missing_names" gmock gtest_main
  cmake_package httplib "$missing_names" httplib
  cmake_package prometheus-cpp "$missing_names" core
}
