# Compiles a service on libpqxx and the library in $build. Sourced by run.sh and tests/histories/run.sh.
# shellcheck shell=bash

# libpqxx 6 includes <ciso646>, which warns of itself.
compile_object() { # SOURCE OBJECT [FLAG...]
  # shellcheck disable=SC2046
  g++ -std=c++23 -Wall -Wextra -Wshadow -Werror -Wno-cpp "${@:3}" -Iclient -Iclient/include -Itests/libpqxx \
    $(pkg-config --cflags libpqxx libpq cpp-httplib) -c "$1" -o "$2"
}

compile_with_libpqxx() { # SOURCE PROGRAM [FLAG...]
  compile_object "$1" "$2.o" "${@:3}"
  # shellcheck disable=SC2046
  g++ "${@:3}" "$2.o" -o "$2" -L"$build" -Wl,-rpath,"$build" -lidempotency_protocol $(pkg-config --libs libpqxx libpq cpp-httplib libcrypto zlib)
}
