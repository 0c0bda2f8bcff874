#!/usr/bin/env bash
# Builds for Linux on arm64, where char is unsigned, and runs tests in qemu. Prints a line per test.
# That happens in a chroot, because only Debian 14 has GCC 16 as a cross compiler. It needs root.
. "$(dirname "$0")/../support/lib.sh"

[ "$(id -u)" = 0 ] || {
  echo 'this suite makes a chroot, which takes root; run: sudo make check-arm64' >&2
  exit 2
}
machine=$work/m
test_that 'a chroot is made' tests/support/chroot.sh make "$machine" forky \
  g++-aarch64-linux-gnu,make,postgresql,qemu-user
[ "$failed" = 0 ] || exit
mkdir "$machine/src"
tests/support/files.sh | xargs cp --parents --target-directory="$machine/src"
tests/support/chroot.sh run "$machine" /src/tests/packaging/arm64_in_chroot.sh || failed=1
