#!/usr/bin/env bash
# Runs make check and the anomalies on the Debian releases that bring newer servers, each in a fresh chroot: trixie (PostgreSQL 17), forky (18).
# Usage, as root: tests/packaging/matrix.sh [RELEASE ...]. Tests what is committed.
. "$(dirname "$0")/../support/lib.sh"

[ "$(id -u)" = 0 ] || { echo 'this suite makes chroots, which takes root; run: sudo make check-matrix' >&2; exit 2; }
[ $# -gt 0 ] || set -- trixie forky
# Fewer suites at a time than usual, because CTest starts both releases side by side.
jobs=${JOBS:-$(nproc)}
for release in "$@"; do
  folder=$work/$release
  checked() {
    tests/support/chroot.sh make "$folder" "$release" git,make,sudo && git clone --quiet . "$folder/src" &&
      tests/support/chroot.sh add "$folder" cmake gcc go java node python &&
      tests/support/chroot.sh run "$folder" "cd /src && make check CTEST_PARALLEL_LEVEL=$jobs SUITES=anomalies"
  }
  if checked; then ok "$release"; else not_ok "$release"; fi
  rm -rf --one-file-system "$folder"
done
