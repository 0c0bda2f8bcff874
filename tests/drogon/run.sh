#!/usr/bin/env bash
# Tests the driver for Drogon in a fresh chroot of Debian 13, since Debian 12 has no Drogon. Prints a line per test.
# Called by tests/run.sh, as root. Tests what is committed.
. "$(dirname "$0")/../support/lib.sh"

[ "$(id -u)" = 0 ] || {
  echo 'this suite makes a chroot, which takes root; run: sudo make check-drogon' >&2
  exit 2
}
packages=cmake,g++,make,patch,pkg-config,libdrogon-dev,libjsoncpp-dev,libpq-dev,libssl-dev,nlohmann-json3-dev
packages+=,locales,postgresql-17,postgresql-server-dev-17,python3-psycopg
folder=$work/trixie
tests/support/chroot.sh make "$folder" trixie "$packages" >"$work/made" 2>&1 || { cat "$work/made" && exit 1; }
mkdir "$folder/src"
git archive HEAD | tar --extract --directory "$folder/src"

inside() { tests/support/chroot.sh run "$folder" "cd /src && $*" || failed=1; }
inside localedef --inputfile de_DE --charmap UTF-8 de_DE.UTF-8
inside tests/drogon/inside.sh service page conformance handlers messages
inside tests/drogon/inside.sh service_address conformance handlers messages
inside tests/drogon/inside.sh service_thread conformance handlers
