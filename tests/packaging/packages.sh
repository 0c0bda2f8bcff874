#!/usr/bin/env bash
# Builds the Debian packages, asks lintian, and installs and uses them in a fresh chroot of this machine's release.
# It needs root. Tests what is committed.
. "$(dirname "$0")/../support/lib.sh"

[ "$(id -u)" = 0 ] || { echo 'this suite makes a chroot, which takes root; run: sudo make check-packages' >&2; exit 2; }
tests/support/packages.sh lintian
# In a clone, because other suites write into this tree at the same time.
source=$work/source
git clone --quiet . "$source"

packages() { make --no-print-directory -C "$source" BUILD=build deb; }
state_of_tree() { git -C "$source" status --porcelain --ignored | grep -vx '!! build/' || true; }
tree_is_clean() { diff "$work/before" <(state_of_tree); }
no_lintian_errors() { lintian --allow-root --fail-on error --tag-display-limit 0 "$source"/build/deb/*.changes; }
chroot() {
  local release
  # shellcheck disable=SC1091
  release=$(. /etc/os-release && echo "$VERSION_CODENAME")
  tests/support/chroot.sh make "$work/chroot" "$release" make,pkg-config,curl &&
    tests/support/chroot.sh add "$work/chroot" cmake gcc &&
    mkdir "$work/chroot/packages" && cp -r tests/packaging/* debian/tests/replay "$work/chroot/packages" &&
    find "$source/build/deb" -name '*.deb' -not -name '*-dbgsym_*' -exec cp {} "$work/chroot/packages" \;
}

state_of_tree >"$work/before"
test_that the_packages_are_built packages
test_that the_tree_stays_as_it_was tree_is_clean
test_that lintian_finds_no_error no_lintian_errors
test_that a_chroot_is_made chroot
[ "$failed" = 0 ] || exit
tests/support/chroot.sh run "$work/chroot" /packages/in_chroot.sh || failed=1
