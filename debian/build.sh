#!/usr/bin/env bash
# Builds the Debian packages from a copy of the project's files, so that the tree stays as it is, and replaces FOLDER.
# Called by make deb.
set -euo pipefail
cd "$(dirname "$0")/.."

[ $# = 1 ] || { echo "usage: debian/build.sh FOLDER" >&2; exit 2; }
rm -rf "$1"
mkdir -p "$1/source"
folder=$(cd "$1" && pwd)
tests/support/files.sh | tar --create --files-from=- | tar --extract --directory="$folder/source"
cd "$folder/source"
# The package names hold the server versions, which this machine's release decides.
pg_buildext updatecontrol
# make deps has checked the tools, and dpkg would not see a GCC or a CMake that is not Debian's.
dpkg-buildpackage --no-check-builddeps --unsigned-source --unsigned-changes >"$folder/build.log" 2>&1 || { tail -n 50 "$folder/build.log" >&2; exit 1; }
cd "$folder"
rm -rf source
ls -- *.deb
