#!/usr/bin/env bash
# The part of arm64.sh that runs in its chroot: builds for arm64, and runs the tests in qemu.
#
# Debian's packages for arm64 are only unpacked into a temporary folder. We call qemu by name, so
# nothing is registered with the kernel. qemu keeps this machine's memory order, and finds no races.
. "$(dirname "$0")/../support/lib.sh"

root=$work/root
libraries=$root/usr/lib/aarch64-linux-gnu
major=$(ls /usr/lib/postgresql)
bin=/usr/lib/postgresql/$major/bin
pg_config=$bin/pg_config
compiler=(aarch64-linux-gnu-g++ -std=c++23 -idirafter "$root/usr/include" -isystem "$root/usr/include/aarch64-linux-gnu"
  -L"$libraries" "-Wl,-rpath-link,$libraries")
emulator=(qemu-aarch64 -L "$root")

# Has its own lists and cache, and believes that nothing is installed.
apt_for_arm64() {
  apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Acquire::Languages=none \
    -o Dir::State::status=/dev/null -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work/cache" "$@"
}

unpack_packages() {
  local file
  mkdir -p "$root" "$work"/{lists,cache/archives}/partial
  apt_for_arm64 update
  apt_for_arm64 install --download-only --no-install-recommends \
    "postgresql-$major" libssl-dev libgmock-dev nlohmann-json3-dev zlib1g-dev
  (cd "$work/cache/archives" && apt_for_arm64 download "postgresql-server-dev-$major")
  # The first three are large. The compiler has its own libc6-dev, and this one names absolute paths.
  for file in "$work"/cache/archives/{lib,nlohmann,postgresql-,zlib}*.deb; do
    [[ $file =~ /lib(llvm|z3|perl|c6-dev) ]] || dpkg-deb --extract "$file" "$root"
  done
  [ -e "$root/lib" ] || ln -s usr/lib "$root/lib"
}

compile_as_one() { # NAME FILE...
  printf '#include "%s"\n' "${@:2}" |
    "${compiler[@]}" -fvisibility=hidden -Wno-subobject-linkage -DSOURCE_FOLDER="\"$PWD\"" \
      -Iclient{,/include,/src} -Itests/support -x c++ -c - -o "$work/$1.o"
}

# The unit tests that read bytes and numbers, with the fingerprint vectors.
build_unit_tests() {
  compile_as_one core client/core/*.cpp
  compile_as_one protocol client/src/{adapters,base,exchange,fingerprint,http,log,retry,sealing,sql_text,store}/*.cpp \
    client/src/{one_transaction,own_commits}/*.cpp
  compile_as_one tests \
    tests/unit/{canonical_json,fingerprint,http_fingerprint,key,sealing,sql_text,uuid,vectors}_test.cpp
  "${compiler[@]}" "$work"/*.o -lgmock -lgtest_main -lgtest -lcrypto -lz -o "$work/unit_tests"
}

install_extension() {
  local headers
  headers=$root$("$pg_config" --includedir-server)
  tests/support/files.sh | grep -E '^(extension|client/core|client/include|sql)/' | xargs cp --parents -t "$work"
  make -s -C "$work/extension" install DESTDIR="$root" PG_CONFIG="$pg_config" WERROR=1 \
    CC="${compiler[*]}" CXX="${compiler[*]}" CFLAGS= CXXFLAGS=-fPIC \
    includedir_server="$headers" PG_CPPFLAGS="-I. -I../client -I../client/include -I../sql -isystem $headers -idirafter pg/fallback"
}

# An emulated initdb could not start its server, so this machine's initdb makes the data, which have
# the same format. The locale is C, as in make test on macOS.
start_emulated_server() {
  cluster=$work/c
  export PGHOST=$cluster PGPORT=5432 PGUSER=postgres
  mkdir -m 777 "$cluster"
  tests/support/cluster.sh as "$cluster" "$bin/initdb" --username=postgres --auth=trust \
    --encoding=UTF8 --locale=C --no-sync "$cluster/data" >/dev/null
  echo "$bin" >"$cluster/bindir" # so that lib.sh stops the server
  tests/support/cluster.sh as "$cluster" "${emulator[@]}" "$root$bin/postgres" -D "$cluster/data" \
    -k "$cluster" -c listen_addresses= -c fsync=off -c jit=off -c autovacuum=off \
    >"$cluster/log" 2>&1 &
  await_text 'ready to accept' "$cluster/log" $! >/dev/null
}

test_that 'the compiler is GCC 16 or later' test "$("${compiler[@]}" -dumpversion)" -ge 16
unpack_packages
build_unit_tests
"${emulator[@]}" "$work/unit_tests" || failed=1

install_extension
start_emulated_server
test_that 'the server was built for arm64' is t postgres "SELECT version() LIKE '%aarch64%'"
# Only short tests, because claims or odd_input would take minutes.
"$(dirname "$("$pg_config" --pgxs)")/../test/regress/pg_regress" --bindir="$bin" \
  --inputdir=tests/regress --outputdir="$work/out" --dbname=regress \
  setup request responses protocol users own_commits redirects cookies fingerprint ||
  { failed=1 && cat "$work/out/regression.diffs"; }
