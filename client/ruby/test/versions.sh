#!/usr/bin/env bash
# Runs the tests of the gem and the conformance rules with the Rails of newer Debian releases, each
# in a fresh chroot. Prints a line per test. Run it as root. PostgreSQL runs
# outside of the chroots.
#
#   versions.sh [RELEASE:INSTALLATION...]   the default is trixie:extension forky:portable
. "$(dirname "$0")/../../../tests/support/lib.sh"
install_python_packages

[ "$(id -u)" = 0 ] || {
  echo 'this suite makes chroots, which takes root' >&2
  exit 2
}
packages=pgbouncer,postgresql-client,puma,python3,ruby-actionpack,ruby-activerecord,ruby-activestorage,ruby-minitest,ruby-pg,ruby-rack-timeout,ruby-railties

passes_in() { # RELEASE INSTALLATION
  local folder=$work/$1
  tests/support/chroot.sh make "$folder" "$1" "$packages" >"$work/made" 2>&1 ||
    { cat "$work/made" && exit 1; }
  mkdir "$folder/src"
  cp -rL --parents README.md client/{examples,node/src,python/pg_idempotency,ruby} docs \
    migrations sql tests/{conformance,support,vectors} tests/formats/2 "$folder/src"
  install --directory --mode 1777 "$folder/socket"
  # A cancel goes to the socket under the name that it has for the server.
  mkdir --parents "$folder$folder"
  ln --symbolic /socket "$folder$folder/socket"
  start_server -c "unix_socket_directories=$work/c,$folder/socket"

  tests/support/chroot.sh run "$folder" "gem list --exact activerecord rack pg | sed 's/^/# /'"
  # The tool in C++ is not there.
  tests/support/chroot.sh run "$folder" "cd /src && INSTALLATION=$2 THROW_AWAY_SERVER=/socket \
    ruby client/ruby/test/all.rb --exclude /agree_with_the_tool/" |
    sed -E "s/^(not )?ok /&$1: /" || failed=1
  tests/support/cluster.sh stop "$cluster"
}

conforms_in() { # RELEASE INSTALLATION: in the chroot that passes_in has made
  start_protocol_server test "$2"
  start_http_server tests/support/chroot.sh run "$work/$1" "cd /src && RUBYLIB=client/ruby/lib \
    IDEMPOTENCY_SECRET='$IDEMPOTENCY_SECRET' \
    DATABASE_URL='postgresql://service@127.0.0.1:$port/test?pool=4&checkout_timeout=60' \
    puma --bind tcp://127.0.0.1:0 --threads 64 $apps/rails/protocol_rails.ru"
  PYTHONDONTWRITEBYTECODE=1 tests/conformance/protocol/check.py "$url" dbname=test --service rails |
    sed -E "s/^(not )?ok /&$1: /" || { failed=1 && tail -n 40 "$work/server"; }
  kill -KILL -- "-$server" # the whole group, because chroot.sh passes no signal on
  wait "$server" || true
  tests/support/cluster.sh stop "$cluster"
}

[ $# -gt 0 ] || set -- trixie:extension forky:portable
for pair in "$@"; do
  passes_in "${pair%:*}" "${pair#*:}"
  conforms_in "${pair%:*}" "${pair#*:}"
done
