#!/usr/bin/env bash
# Tests the driver for Drogon in a fresh chroot, since Debian 12 has no Drogon. Prints a line per test.
# Run it as root. Tests what is committed.
#
#   run.sh trixie|forky   Debian 13 has the oldest Drogon that we support, and Debian 14 the newest
. "$(dirname "$0")/../support/lib.sh"

case ${1:-} in
  trixie) postgresql=17 groups=(conformance handlers) sanitized=service_thread ;;
  forky) postgresql=18 groups=(conformance handlers middlewares_and_streams) sanitized=service_address ;;
  *) sed -n '5s/^#   /usage: /p' "$0" >&2 && trap - EXIT && rmdir "$work" && exit 2 ;;
esac
[ "$(id -u)" = 0 ] || {
  echo 'this suite makes a chroot, which takes root; run: sudo make check-drogon' >&2
  exit 2
}
packages=g++,make,patch,pkg-config,libdrogon-dev,libjsoncpp-dev,libpq-dev,libssl-dev,nlohmann-json3-dev,zlib1g-dev
packages+=,locales,postgresql-$postgresql,postgresql-server-dev-$postgresql
folder=$work/$1
tests/support/chroot.sh make "$folder" "$1" "$packages" >"$work/made" 2>&1 || { cat "$work/made" && exit 1; }
tests/support/chroot.sh add "$folder" cmake gcc python
mkdir "$folder/src"
git archive HEAD | tar --extract --directory "$folder/src"

inside() { tests/support/chroot.sh run "$folder" "cd /src && $*" || failed=1; }
inside PIP_CERT=/etc/ssl/certs/ca-certificates.crt tests/support/venv.sh build
inside localedef --inputfile de_DE --charmap UTF-8 de_DE.UTF-8
inside tests/drogon/inside.sh service page "${groups[@]}" messages
inside tests/drogon/inside.sh service slow
inside tests/drogon/inside.sh "$sanitized" "${groups[@]}"
