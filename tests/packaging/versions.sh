#!/usr/bin/env bash
# Tests the C++ adapters with the oldest and the newest versions of their libraries, on the library that make has built. Prints a line per test.
# The oldest versions come from Debian 12, which takes root. The others come from conda-forge, which takes micromamba.
#
#   versions.sh [ROW...]   the rows are servers_oldest servers_newest libpqxx_6 libpqxx_7 libpqxx_8
. "$(dirname "$0")/../support/lib.sh"

rows=(servers_oldest servers_newest libpqxx_6 libpqxx_7 libpqxx_8)
cannot_run() { echo "$1" >&2 && trap - EXIT && rmdir "$work" && exit 2; } # MESSAGE
[ $# -gt 0 ] || set -- "${rows[@]}"
for row in "$@"; do
  case $row in
    servers_oldest | libpqxx_6) [ "$(id -u)" = 0 ] || cannot_run "$row makes a chroot, which takes root" ;;
    servers_newest | libpqxx_7 | libpqxx_8) command -v micromamba >/dev/null || cannot_run "$row takes packages from conda-forge; install micromamba" ;;
    *) cannot_run "there is no row $row; rows: ${rows[*]}" ;;
  esac
done

# Each row has the folder $prefix. The compiler, the linker and pkg-config look there first.

# Unpacks only these packages, so the compiler and the C library remain those of this machine.
from_debian_12() { # PACKAGE...
  local chroot=$work/bookworm package
  [ -d "$chroot" ] || { tests/support/chroot.sh make "$chroot" bookworm apt && tests/support/chroot.sh run "$chroot" 'apt-get update'; } || return 1
  tests/support/chroot.sh run "$chroot" "cd /tmp && apt-get download $*" || return 1
  for package in "$@"; do dpkg-deb --extract "$chroot/tmp/${package}_"*.deb "$prefix" || return 1; done
  mv "$prefix/usr/include" "$prefix/include" && mv "$prefix/usr/lib/$(gcc -print-multiarch)" "$prefix/lib"
}

# The cpp-httplib of conda-forge is only a header, and has no file for pkg-config.
from_conda_forge() { # ARGUMENT...: for micromamba
  tests/support/packages.sh zlib1g-dev &&
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" &&
    mkdir -p "$prefix/lib/pkgconfig" &&
    printf '%s\n' 'Name: cpp-httplib' 'Description:' 'Version:' 'Cflags: -DCPPHTTPLIB_ZLIB_SUPPORT' 'Libs: -lz' >"$prefix/lib/pkgconfig/cpp-httplib.pc"
}

# Writes the g++ of the row. That of conda-forge gets the C library of this machine, on which our library was built.
# It restores the PATH, because ccache looks there for the real compiler, and would call this one for ever.
write_compiler() {
  local compiler=("$(command -v g++)") multiarch
  multiarch=$(gcc -print-multiarch)
  [ ! -e "$prefix/bin/g++" ] ||
    compiler=("$prefix/bin/g++" --sysroot=/ -idirafter "/usr/include/$multiarch" "-B/usr/lib/$multiarch" "-Wl,-rpath-link,/usr/lib/$multiarch")
  mkdir "$prefix/compiler"
  printf '#!/usr/bin/env bash\nPATH=%q exec %s "$@"\n' "$PATH" "${compiler[*]@Q} -isystem '$prefix/include' -L'$prefix/lib' -Wl,-rpath,'$prefix/lib'" >"$prefix/compiler/g++"
  chmod +x "$prefix/compiler/g++"
}

print_versions() {
  grep --no-filename --no-messages -E '^# *define (CPPHTTPLIB_VERSION|BOOST_LIB_VERSION|PQXX_VERSION) ' \
    "$prefix"/include/{httplib.h,boost/version.hpp,pqxx/version.hxx} | sed -E 's/^# *define/#/' || true
}

# The adapters of Stage for cpp-httplib and Boost.Beast.
# shellcheck disable=SC2046
test_servers() {
  local flags=(-std=c++23 -Wall -Wextra -Wshadow -Werror -Wno-subobject-linkage -Iclient -Iclient/include -Itests/support)
  printf '#include "tests/%s"\n' support/test_database.cpp integration/{http_servers,httplib_programs}_test.cpp >"$prefix/tests.cpp"
  g++ "${flags[@]}" -shared -fPIC -fvisibility=hidden tests/integration/hidden_library.cpp -o "$prefix/hidden.so" $(pkg-config --cflags cpp-httplib) &&
    g++ "${flags[@]}" -I. -DSOURCE_FOLDER="\"$PWD\"" "$prefix/tests.cpp" -o "$prefix/tests" "$prefix/hidden.so" -L"$build" -Wl,-rpath,"$build" \
      -lidempotency $(pkg-config --cflags --libs cpp-httplib libpq libcrypto zlib gmock gtest_main) &&
    IDEMPOTENCY_TEST_CONNINFO=$conninfo "$prefix/tests"
}

# The header of an older version is that of the row, with the macros of its time.
# shellcheck disable=SC2046
gives_one_message() { # ADAPTER HEADER TEXT PREPROCESSOR-LINE...
  mkdir -p "$(dirname "$prefix/older/$2")"
  printf '%s\n' '#pragma GCC system_header' "#include_next <$2>" "${@:4}" >"$prefix/older/$2"
  echo "#include <idempotency/adapters/$1>" |
    g++ -std=c++23 -fsyntax-only -I"$prefix/older" -Iclient -Iclient/include $(pkg-config --cflags libpq) -x c++ - 2>&1 |
    grep -E '(warning|error):' | tee "$work/messages"
  rm -r "$prefix/older"
  [ "$(wc -l <"$work/messages")" = 1 ] && grep -qF "$3" "$work/messages"
}
test_older_servers() {
  test_that 'cpp-httplib 0.10 gives one message' gives_one_message httplib.hpp httplib.h 'cpp-httplib 0.11.4' \
    '#undef CPPHTTPLIB_MULTIPART_FORM_DATA_FILE_MAX_COUNT'
  test_that 'Boost 1.73 gives one message' gives_one_message beast.hpp boost/version.hpp 'Boost 1.74' \
    '#undef BOOST_VERSION' '#define BOOST_VERSION 107300'
}
test_oldest_servers() { test_older_servers && test_servers; }

passes() { # TEST INSTALLATION...: two commands
  "${@:2}" >"$work/installed" 2>&1 || { cat "$work/installed" && exit 1; }
  write_compiler
  print_versions
  if PATH=$prefix/compiler:$PATH PKG_CONFIG_PATH=$prefix/lib/pkgconfig "$1"; then ok "$row"; else not_ok "$row"; fi
}

start_server
debian_httplib=(libcpp-httplib-dev libcpp-httplib0.11)
for row in "$@"; do
  prefix=$work/$row
  case $row in
    servers_oldest) passes test_oldest_servers from_debian_12 "${debian_httplib[@]}" libboost1.74-dev ;;
    servers_newest) passes test_servers from_conda_forge --no-deps cpp-httplib libboost-headers ;;
    libpqxx_6) passes tests/libpqxx/run.sh from_debian_12 "${debian_httplib[@]}" libpqxx-dev libpqxx-6.4 ;;
    libpqxx_7) passes tests/libpqxx/run.sh from_conda_forge libpqxx=7 cpp-httplib=0.18 ;;
    libpqxx_8) passes tests/libpqxx/run.sh from_conda_forge libpqxx=8 cpp-httplib gxx ;;
  esac
  rm -rf "$prefix"
done
