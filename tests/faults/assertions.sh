#!/usr/bin/env bash
# Runs the SQL and isolation tests and those of the shortcut on a PostgreSQL that was built with assertions, and some again with caches that
# forget everything at every chance.
# The server is built once, from Debian's source package, and stays in the build folder.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

jobs=${JOBS:-$(nproc)}
major=$("$pg_config" --version | sed 's/^PostgreSQL \([0-9]*\).*/\1/')
folder=$build/assertions-$major

# Apt with the repositories of this machine, but for source packages. Its lists and its cache are in our folder.
apt() { # PROGRAM ARGUMENT...
  "$1" -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$folder/apt/sources" -o "Dir::State::Lists=$folder/apt/lists" \
    -o "Dir::Cache=$folder/apt/cache" "${@:2}"
}
download() {
  local file version
  mkdir -p "$folder/apt/sources" "$folder/apt/lists/partial" "$folder/apt/cache/archives/partial"
  for file in /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources; do
    [ ! -e "$file" ] || sed 's/^Types:.*/Types: deb-src/; s/^deb[[:space:]]/deb-src /' "$file" >"$folder/apt/sources/$(basename "$file")"
  done
  apt apt-get update
  # Not every mirror has the source of the newest version.
  for version in $(apt apt-cache showsrc --only-source "postgresql-$major" | sed -n 's/^Version: //p' | sort -rV); do
    (cd "$folder/apt" && apt apt-get source --download-only "postgresql-$major=$version") && return
  done
  echo "apt has no source of postgresql-$major"
  return 1
}
# The original source. With the patches of Debian, the libraries would go to the folder of the system in spite of the prefix. DESTDIR guards it too.
build_server() {
  rm -rf "$folder"
  mkdir -p "$folder/postgresql"
  download && tar -x -C "$folder/postgresql" --strip-components=1 -f "$(find "$folder/apt" -name '*.orig.tar.*' ! -name '*.asc')" &&
    (cd "$folder/postgresql" && ./configure --quiet --prefix=/server --disable-rpath --enable-cassert --without-icu --without-readline --without-zlib) &&
    make -s -j "$jobs" -C "$folder/postgresql/src" && make -s -C "$folder/postgresql/src" DESTDIR="$folder/installing" install &&
    make -s -C "$folder/postgresql/contrib/amcheck" DESTDIR="$folder/installing" install &&
    make -s -C "$folder/postgresql/config" DESTDIR="$folder/installing" install && mv "$folder/installing/server" "$folder/server" &&
    rm -rf "$folder/apt" "$folder/installing" "$folder/postgresql"
}
[ -e "$folder/server" ] || test_that "PostgreSQL $major is built with assertions" build_server
[ "$failed" = 0 ] || exit 0

# In a copy of the sources, since the extension is built for this server there.
mkdir -p "$folder/source"
tar -c --exclude='*.o' --exclude='*.so' --exclude='*.d' extension client/core client/include sql migrations tests/regress tests/isolation tests/vectors tests/support tests/shortcut pytest.ini |
  tar -x -C "$folder/source"
export PG_CONFIG=$folder/server/bin/pg_config
make -s -j "$jobs" -C "$folder/source/extension"
run() { "$folder/source/tests/regress/run.sh" "$@" || failed=1; } # SUITE [TEST...]
run regress
run isolation
SHORTCUT=off run regress
SHORTCUT=off run isolation
# The copy lacks the git history that has the services of 2.0.
test_that shortcut env --chdir="$folder/source" python3 -B -m pytest tests/shortcut/{gate,random,race}_test.py -k 'not 2_0'
# Now each statement takes a tenth of a second or more, so these are the tests with few statements that do not count on time.
export SERVER_SETTING=debug_discard_caches=1
run regress setup request find settings fingerprint arguments extension
run isolation late_rows principal waits
