#!/usr/bin/env bash
# Runs the SQL tests of both installations on another major version of PostgreSQL. Prints a line per test.
# Tests the files of the working tree, in a copy, since the extension is built for each server.
#
#   servers.sh 16|17|18   from conda-forge, which takes micromamba
#   servers.sh 19         from Debian's unstable or experimental packages, in a chroot, which takes root
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

cannot_run() { echo "$1" >&2 && trap - EXIT && rmdir "$work" && exit 2; } # MESSAGE
suites=(portable partitioned schema)

# The copy also gets what was built for this machine's server, which make has to replace.
copy_sources() { # FOLDER
  mkdir -p "$1"
  tests/support/files.sh | tar --create --files-from=- | tar --extract --directory="$1" &&
    cp --preserve=timestamps extension/{.server,unit.*,pg_idempotency.so} "$1/extension"
}

# Each source of servers has a function that installs it, and one that runs a line of bash in the copy of the sources.

# PGXS calls the compilers with which conda-forge has built the server.
install_conda() {
  micromamba create --yes --quiet --prefix "$work/server" --override-channels --channel conda-forge "postgresql=$version" gxx_linux-64 &&
    copy_sources "$work/src"
}
with_conda() { # COMMAND
  (cd "$work/src" && VENV=$venv PG_CONFIG=pg_config PATH=$work/server/bin:$PATH bash -c "$1")
}

# The pin takes only PostgreSQL from experimental. The headers are unpacked, because their package would install LLVM too.
install_debian() {
  tests/support/chroot.sh make "$work/sid" sid g++,git,libssl-dev,make,python3-psycopg,python3-pytest &&
    sed 's/ sid / experimental /' "$work/sid/etc/apt/sources.list" >"$work/sid/etc/apt/sources.list.d/experimental.list" &&
    printf '%s\n' 'Package: src:postgresql-19' 'Pin: release a=experimental' 'Pin-Priority: 500' >"$work/sid/etc/apt/preferences" &&
    tests/support/chroot.sh run "$work/sid" 'apt-get -q update && apt-get -q -y install postgresql-19 &&
      cd /tmp && apt-get download postgresql-server-dev-19 && dpkg-deb --extract postgresql-server-dev-19_*.deb /' &&
    git clone --quiet . "$work/sid/src" && # the suite random takes an earlier release from git
    copy_sources "$work/sid/src"
}
with_debian() { # COMMAND
  tests/support/chroot.sh run "$work/sid" "cd /src && export VENV=/usr && PATH=/usr/lib/postgresql/19/bin:\$PATH && $1"
}

version=${1:-}
case $version in
  16 | 17 | 18)
    source=conda
    command -v micromamba >/dev/null || cannot_run "PostgreSQL $version comes from conda-forge; install micromamba"
    ;;
  19)
    source=debian
    [ "$(id -u)" = 0 ] || cannot_run 'PostgreSQL 19 runs in a chroot, which takes root; run: sudo make check-servers'
    suites+=(random)
    ;;
  *) cannot_run "$(sed -n '5,6s/^#   /usage: /p' "$0")" ;;
esac

test_that "PostgreSQL $version is installed" "install_$source"
[ "$failed" = 0 ] || exit 0
# Before PostgreSQL 18, the server of conda-forge takes extensions only from its own prefix.
test_that "the extension builds for PostgreSQL $version" "with_$source" 'make -C extension WERROR=1 && make -C extension install'
[ "$failed" = 0 ] || exit 0
# Only a server with assertions would miss that call.
[ "$version" != 19 ] || test_that 'the extension finalizes its row types' \
  "with_$source" 'nm --dynamic --undefined-only extension/pg_idempotency.so | grep -w TupleDescFinalize'
echo '# regress and isolation'
"with_$source" tests/packaging/installcheck.sh || not_ok "make installcheck passes on PostgreSQL $version"
for suite in "${suites[@]}"; do
  echo "# $suite"
  "with_$source" "tests/regress/run.sh $suite" || not_ok "$suite passes on PostgreSQL $version"
done
test_that "only a claim skips the wait for the disk on PostgreSQL $version" \
  "with_$source" 'python3 -B -m pytest -p no:cacheprovider tests/operations/claim_test.py'
echo '# without the shortcut'
for suite in regress isolation; do
  "with_$source" "SHORTCUT=off tests/regress/run.sh $suite" || not_ok "$suite passes without the shortcut on PostgreSQL $version"
done
# The services of 2.0 are left to the server of this machine, because they need git and Flask.
test_that "the shortcut passes its tests on PostgreSQL $version" "with_$source" "python3 -B -m pytest tests/shortcut -k 'not 2_0'"
